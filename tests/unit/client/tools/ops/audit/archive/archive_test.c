/* archive_test.c: an archive survives crashes and write errors, and its verification tells a broken
 * chain, a change and the retention period apart. */
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <internal/base/quantities.h>

#include "client/tools/ops/audit/archive/index.h"
#include "client/tools/ops/audit/archive/pack.h"
#include "client/tools/ops/audit/archive/part_index.h"
#include "client/tools/ops/audit/archive/periods.h"
#include "client/tools/ops/audit/archive/seal.h"
#include "client/tools/ops/audit/archive/verification.h"
#include "tests/lib/archive_site.h"
#include "tests/lib/unit.h"

/* The size of each item that block_add() makes. */
enum {
    ITEM =
        ITEM_HEADER + AUDIT_BLOCK_MIN + 2 * AUDIT_ENTRY_HEADER + AUDIT_CLIENT_SIZE + AUDIT_KEY_SIZE
};

static char dir[64];
static struct site site;
static struct verification found;

static int setup(void **state)
{
    (void)state;
    strcpy(dir, "/dev/shm/kho-archive-XXXXXX");
    assert_non_null(mkdtemp(dir));
    site_init(&site, dir, NULL);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    verification_fini(&found);
    found = (struct verification){0};
    site_fini(&site);
    site_remove(dir);
    return 0;
}

static void block_make(uint32_t node)
{
    site_begin(&site, node);
    site_key(&site, site_client(&site, "tax", "assessment"), AUDIT_ACTION_READ, SITE_PEOPLE,
             "an/id");
}

static uint16_t block_add(uint32_t node)
{
    block_make(node);
    return site_end(&site);
}

static void next_day(uint32_t retention_s)
{
    site.writer.now_ms += DAY_MS;
    assert_int_equal(writer_expire(&site.writer, retention_s, site.writer.now_ms), 0);
}

/* Makes three volumes. Volume N has the blocks 3N - 2 to 3N of node b, and nothing else. */
static void fill(void)
{
    for (int i = 0; i < 9; i++) {
        if (i == 3 || i == 6)
            next_day(0);
        assert_int_equal(block_add(1), 0);
    }
    site_commit(&site);
    assert_int_equal(site.writer.head.volume, 3);
}

/* Returns the number of changes. */
static size_t verify(void)
{
    verification_fini(&found);
    found = (struct verification){.dir = dir, .crypto = site.parties.admin};
    assert_int_equal(verification_run(&found), 0);
    return found.change_count;
}

static void assert_broken_at(uint64_t sequence)
{
    size_t i = 0, count = verify();
    while (i < count && found.changes[i].node[0] == '\0')
        i++;
    assert_true(i < count);
    assert_string_equal(found.changes[i].node, "b");
    assert_int_equal(found.changes[i].shard, 0);
    assert_int_equal(found.changes[i].sequence, sequence);
}

static void assert_only_change(const char *file)
{
    assert_int_equal(verify(), 1);
    assert_string_equal(found.changes[0].file, file);
}

struct file {
    struct path path;
    size_t len;
    uint8_t bytes[1 << 18];
};

static void load(struct file *file, const char *name)
{
    FILE *in = fopen(archive_path(dir, name, &file->path), "r");
    assert_non_null(in);
    file->len = fread(file->bytes, 1, sizeof file->bytes, in);
    fclose(in);
}

static void save(const struct file *file)
{
    FILE *out = fopen(file->path.text, "w");
    assert_non_null(out);
    assert_int_equal(fwrite(file->bytes, 1, file->len, out), file->len);
    assert_int_equal(fclose(out), 0);
}

static uint8_t *item_at(struct file *volume, size_t n)
{
    return volume->bytes + checkpoint_size((struct crypto_bytes){volume->bytes, volume->len}) +
           n * ITEM;
}

static struct file file, saved;

/* --- Changes ---------------------------------------------------------------------------------- */

static void an_untouched_archive_is_valid(void **state)
{
    (void)state;
    site_commit(&site);
    assert_int_equal(verify(), 0);
    fill();
    assert_int_equal(verify(), 0);
    assert_int_equal(found.blocks, 9);
    assert_int_equal(found.gap_count, 0);
    assert_string_equal(found.signer.name, "main");
}

static void a_change_of_any_byte_of_a_volume_is_found(void **state)
{
    (void)state;
    assert_int_equal(block_add(1), 0);
    site_commit(&site);
    load(&file, "0000000001.log");
    for (size_t i = 0; i < file.len; i++) {
        file.bytes[i] ^= 1;
        save(&file);
        assert_true(verify() > 0);
        file.bytes[i] ^= 1;
    }
}

static void an_edited_block_is_named(void **state)
{
    (void)state;
    fill();
    load(&file, "0000000002.log");
    item_at(&file, 1)[ITEM_HEADER + AUDIT_HEADER + AUDIT_ENTRY_HEADER] = 'm';
    save(&file);
    assert_broken_at(5);
}

static void a_dropped_block_is_named(void **state)
{
    (void)state;
    fill();
    load(&file, "0000000002.log");
    memcpy(item_at(&file, 1), item_at(&file, 2), ITEM);
    file.len -= ITEM;
    save(&file);
    assert_broken_at(5);
}

static void reordered_blocks_are_named(void **state)
{
    (void)state;
    fill();
    load(&file, "0000000001.log");
    saved = file;
    memcpy(item_at(&file, 0), item_at(&saved, 1), ITEM);
    memcpy(item_at(&file, 1), item_at(&saved, 0), ITEM);
    save(&file);
    assert_broken_at(1);
}

static void a_truncated_end_is_named_even_after_more_is_collected(void **state)
{
    (void)state;
    fill();
    load(&file, "0000000003.log");
    file.len -= 1;
    save(&file);
    assert_broken_at(9);
    file.len -= 2 * ITEM - 1;
    save(&file);
    assert_broken_at(8);

    assert_int_equal(site_reopen(&site), 0);
    assert_true(site.writer.truncated);
    assert_int_equal(block_add(1), 0);
    site_commit(&site);
    assert_broken_at(8);
}

static void each_removed_volume_is_named(void **state)
{
    (void)state;
    fill();
    for (uint32_t number = 1; number <= 3; number++) {
        struct path name;
        load(&file, volume_path("", number, &name) + 1);
        assert_int_equal(unlink(file.path.text), 0);
        assert_broken_at(3 * number - 2);
        save(&file);
    }
    assert_int_equal(verify(), 0);
}

static void an_index_that_hides_an_entry_is_found_and_rebuilt(void **state)
{
    (void)state;
    fill();
    load(&saved, "0000000002.log");
    load(&file, "0000000002.idx");
    item_at(&saved, 1)[ITEM - CRYPTO_NODE_SIGNATURE_SIZE - AUDIT_KEY_SIZE] ^= 1; /* partition */
    uint8_t *forged = index_build((struct crypto_bytes){saved.bytes, saved.len}, 2, &file.len);
    memcpy(file.bytes, forged, file.len);
    free(forged);
    save(&file);
    assert_only_change("0000000002.idx");
    assert_int_equal(unlink(file.path.text), 0);
    assert_only_change("0000000002.idx");
    assert_int_equal(site_reopen(&site), 0);
    assert_int_equal(verify(), 0);
}

/* The attacker even has the auditor's key. */
static void a_block_with_another_key_needs_an_admins_map(void **state)
{
    struct fake_crypto other, service;
    (void)state;
    fake_crypto_init(&other, KHO_ROLE_NODE, "b", 2);
    fake_crypto_init(&service, KHO_ROLE_SERVICE, "lan", 1);
    site.parties.nodes[1] = &other.crypto;
    assert_int_equal(block_add(1), FLAW_FORGED);

    assert_int_equal(
        crypto_node_key_id(&other.crypto, other.crypto.node_key, &site.nodes[1].key_id), 0);
    site.parties.admin = &service.crypto;
    site_map(&site);
    assert_int_equal(block_add(1), 0);
    site_commit(&site);
    assert_broken_at(2);
    assert_string_equal(found.changes[0].file, "maps");
}

static void the_head_and_the_maps_cannot_be_replaced(void **state)
{
    (void)state;
    assert_int_equal(block_add(0), 0);
    site_commit(&site);
    load(&saved, "head");
    fill();
    load(&file, "head");

    save(&saved);
    assert_only_change("head");
    assert_int_equal(site_reopen(&site), KHO_ECHECKSUM);
    assert_int_equal(unlink(file.path.text), 0);
    assert_int_equal(site_reopen(&site), -ENOENT);
    save(&file);

    load(&saved, "maps");
    saved.bytes[KHO_MAP_HEADER] ^= 1;
    save(&saved);
    assert_true(verify() > 0);
    assert_string_equal(found.changes[0].file, "maps");
    saved.bytes[KHO_MAP_HEADER] ^= 1;
    save(&saved);

    assert_int_equal(site_reopen(&site), 0);
    site.writer.crypto = site.parties.admin;
    site_commit(&site);
    assert_only_change("head");
    assert_int_equal(site_reopen(&site), KHO_ESIGNATURE);
}

/* The other auditor could have cut the archive, and the next commit would vouch for that. */
static void another_auditors_head_is_not_continued(void **state)
{
    struct fake_crypto other, renewed;
    (void)state;
    fill();
    fake_crypto_init(&renewed, KHO_ROLE_AUDITOR, "main", 2);
    site.writer.crypto = &renewed.crypto;
    assert_int_equal(site_reopen(&site), 0);
    fake_crypto_init(&other, KHO_ROLE_AUDITOR, "other", 1);
    site.writer.crypto = &other.crypto;
    site_commit(&site);
    assert_int_equal(verify(), 3);
    site.writer.crypto = site.parties.auditor;
    assert_int_equal(site_reopen(&site), KHO_ESIGNATURE);
}

static void another_auditors_checkpoint_expires_nothing(void **state)
{
    struct fake_crypto other;
    (void)state;
    fake_crypto_init(&other, KHO_ROLE_AUDITOR, "other", 1);
    assert_int_equal(block_add(1), 0);
    site.writer.crypto = &other.crypto;
    next_day(0);
    site.writer.crypto = site.parties.auditor;
    next_day(86400);
    site_commit(&site);
    assert_int_equal(site.writer.head.first_volume, 1);
    assert_only_change("0000000002.log");
}

/* --- Flaws and retention ---------------------------------------------------------------------- */

static void a_nodes_flaws_are_recorded_and_collection_goes_on(void **state)
{
    static const char *const kinds[] = {"late_start", "crash",  "hole",     "fork",
                                        "fork",       "forged", "malformed"};
    struct audit_header *next = &site.headers[1];
    (void)state;
    next->sequence = 10;
    assert_int_equal(block_add(1), FLAW_LATE);
    next->flags = AUDIT_BLOCK_GAP;
    assert_int_equal(block_add(1), FLAW_CRASH);
    next->sequence++;
    assert_int_equal(block_add(1), FLAW_HOLE);
    next->previous[0] ^= 1;
    assert_int_equal(block_add(1), FLAW_FORK);
    site_commit(&site);
    next->sequence = 3;
    assert_int_equal(block_add(1), FLAW_FORK);
    assert_int_equal(site.writer.head.chains[1].committed, 2);
    next->shard = 1;
    assert_int_equal(block_add(1), FLAW_FORGED);
    next->shard = 0;
    block_make(1);
    site.len--;
    assert_int_equal(site_end(&site), FLAW_MALFORMED);
    assert_int_equal(block_add(1), 0);
    site_commit(&site);

    assert_int_equal(verify(), 0);
    assert_int_equal(found.gap_count, KHO_COUNT_OF(kinds));
    for (size_t i = 0; i < KHO_COUNT_OF(kinds); i++)
        assert_string_equal(gap_kind(&found.gaps[i]), kinds[i]);
    assert_int_equal(found.gaps[2].expected, 12);

    next_day(86400);
    next_day(86400);
    assert_int_equal(verify(), 0);
    assert_int_equal(found.blocks, 0);
    assert_int_equal(found.head.chains[1].breaks, 5);
}

static void retention_removes_only_old_volumes_and_is_no_change(void **state)
{
    struct path path;
    (void)state;
    fill();
    assert_int_equal(writer_expire(&site.writer, 86401, site.writer.now_ms), 0);
    assert_int_equal(site.writer.head.first_volume, 1);
    assert_int_equal(writer_expire(&site.writer, 86400, site.writer.now_ms), 0);
    assert_int_equal(access(volume_path(dir, 1, &path), F_OK), -1);
    assert_int_equal(verify(), 0);
    assert_int_equal(found.blocks, 6);
    assert_int_equal(found.head.expired_ms, SITE_START_MS + DAY_MS);

    assert_int_equal(unlink(volume_path(dir, 2, &path)), 0);
    assert_only_change("0000000002.log");
}

/* Removes the second volume, and says so in a head that `signer` signs. */
static void expire_meanwhile(void *signer, const struct ops_progress *progress)
{
    struct path path;
    if (progress == NULL || progress->done != 1 || unlink(volume_path(dir, 2, &path)) != 0)
        return;
    site.writer.crypto = &((struct fake_crypto *)signer)->crypto;
    site.writer.head.first_volume = 3;
    site_commit(&site);
}

static void only_the_same_auditor_expires_a_volume_during_the_verification(void **state)
{
    static const struct {
        enum kho_role role;
        const char *name;
        bool believed;
    } cases[] = {{KHO_ROLE_AUDITOR, "main", true},
                 {KHO_ROLE_AUDITOR, "other", false},
                 {KHO_ROLE_SERVICE, "main", false}};
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct fake_crypto signer;
        fake_crypto_init(&signer, cases[i].role, cases[i].name, 1);
        fill();
        const struct ops_observer observer = {.progress = expire_meanwhile, .arg = &signer};
        found =
            (struct verification){.dir = dir, .crypto = site.parties.admin, .observer = &observer};
        assert_int_equal(verification_run(&found), 0);
        assert_int_equal(found.change_count == 0, cases[i].believed);
        teardown(state);
        setup(state);
    }
}

/* --- Failures --------------------------------------------------------------------------------- */

static void only_committed_blocks_are_acknowledged_and_kept(void **state)
{
    (void)state;
    fill();
    struct audit_header next = site.headers[1];
    assert_int_equal(block_add(1), 0);
    assert_int_equal(site.writer.head.chains[1].committed, 9);
    assert_int_equal(verify(), 0);
    assert_int_equal(site_reopen(&site), 0);
    assert_int_equal(site.writer.head.chains[1].sequence, 9);
    site.headers[1] = next;
    assert_int_equal(block_add(1), 0);
    site_commit(&site);
    assert_int_equal(site.writer.head.chains[1].committed, 10);
    assert_int_equal(verify(), 0);
    assert_int_equal(found.blocks, 10);
}

/* A limit on the size of files makes the head and a block fail in turn. */
static void collection_resumes_after_any_write_has_failed(void **state)
{
    struct rlimit unlimited, limit;
    const char *previous = NULL;
    int problems = 0;
    (void)state;
    signal(SIGXFSZ, SIG_IGN);
    assert_int_equal(getrlimit(RLIMIT_FSIZE, &unlimited), 0);
    fill();
    limit = unlimited;
    for (limit.rlim_cur = 0; limit.rlim_cur < 6000; limit.rlim_cur += 300) {
        site.writer.volume_max = limit.rlim_cur % 600 == 0 ? VOLUME_MAX : 1;
        block_make(1);
        struct item item = site_sign(&site);
        assert_int_equal(setrlimit(RLIMIT_FSIZE, &limit), 0);
        int status = writer_add_blocks(&site.writer, 1, &item, 1);
        status = status == 0 ? writer_commit(&site.writer) : status;
        assert_int_equal(setrlimit(RLIMIT_FSIZE, &unlimited), 0);
        if (status == 0)
            continue;
        problems += site.writer.problem != previous;
        previous = site.writer.problem;
        assert_int_equal(verify(), 0);
        assert_int_equal(site_reopen(&site), 0);
        assert_int_equal(writer_add_blocks(&site.writer, 1, &item, 1), 0);
        assert_int_equal(item.flaws, 0);
        site_commit(&site);
    }
    assert_true(problems >= 3);
    assert_int_equal(verify(), 0);
    assert_int_equal(found.blocks, 29);
}

/* --- The feature `archive` -------------------------------------------------------------------- */

static void feature_enable(void)
{
    site.compact = true;
    site_map(&site);
}

enum { RUN = 4 };
static int signatures_checked;

static int counting_verify(const uint8_t key[CRYPTO_NODE_KEY_SIZE], struct crypto_bytes message,
                           const uint8_t signature[CRYPTO_NODE_SIGNATURE_SIZE])
{
    signatures_checked++;
    return site.parties.admin->node_verify(key, message, signature);
}

/* Archives one response. In `kinds`, 'e' is an edited block, 's' has a wrong signature, and '.' is
 * genuine. In `forged`, an 'F' stands for FLAW_FORGED. The verification must agree. */
static void assert_run(const char *kinds, const char *forged, int signatures)
{
    static uint8_t blocks[RUN][ITEM - ITEM_HEADER];
    struct item items[RUN];
    for (size_t i = 0; i < RUN; i++) {
        block_make(1);
        items[i] = site_sign(&site);
        items[i].block = memcpy(blocks[i], site.block, sizeof blocks[i]);
        blocks[i][AUDIT_HEADER + AUDIT_ENTRY_HEADER] ^= kinds[i] == 'e';
        blocks[i][sizeof blocks[i] - 1] ^= kinds[i] == 's';
    }
    site.fakes[SITE_NODES + 1].crypto.node_verify = counting_verify;
    signatures_checked = 0;
    assert_int_equal(writer_add_blocks(&site.writer, 1, items, RUN), 0);
    assert_int_equal(signatures_checked, signatures);
    for (size_t i = 0; i < RUN; i++)
        assert_int_equal((items[i].flaws & FLAW_FORGED) != 0, forged[i] == 'F');
    site_commit(&site);
    assert_int_equal(verify(), 0);
}

static void one_signature_covers_a_response_but_no_forgery(void **state)
{
    (void)state;
    assert_run(".s..", ".F..", 4);
    feature_enable();
    assert_run("....", "....", 1);
    assert_run(".e..", ".F..", 3);
    assert_run("..ss", "..FF", 3);
    assert_run(".s..", "....", 1); /* the node has signed its hash in the next block */
    site.writer.volume_max = site.writer.head.length + 2 * ITEM;
    assert_run(".s..", ".F..", 3); /* each volume must be verifiable alone */
}

/* Replaces volume 2 with a pack of `saved`, whose first part has this length. */
static void pack_save(size_t first_len)
{
    const struct crypto_bytes parts[] = {{saved.bytes, first_len},
                                         {saved.bytes + first_len, saved.len - first_len}};
    uint8_t *pack = pack_build(parts, first_len < saved.len ? 2 : 1, &file.len);
    memcpy(file.bytes, pack, file.len);
    free(pack);
    volume_path(dir, 2, &file.path);
    save(&file);
}

/* Fills a compressed archive, and puts the contents of volume 2 into `saved`. */
static void fill_compressed(void)
{
    struct crypto_bytes part;
    feature_enable();
    fill();
    assert_int_equal(verify(), 0);
    load(&file, "0000000002.log");
    uint8_t *bytes = pack_read((struct crypto_bytes){file.bytes, file.len}, 0, &part);
    assert_non_null(bytes);
    saved.len = part.len;
    memcpy(saved.bytes, bytes, part.len);
    free(bytes);
}

static void a_forged_pack_is_found(void **state)
{
    (void)state;
    fill_compressed();
    pack_save(saved.len);
    assert_int_equal(verify(), 0);
    pack_save(saved.len - ITEM); /* the index does not point to the second part */
    assert_broken_at(4);
    item_at(&saved, 1)[ITEM - 1] ^= 1; /* a signature that is not checked */
    pack_save(saved.len);
    assert_only_change("0000000002.log");
    item_at(&saved, 1)[ITEM_HEADER + AUDIT_HEADER + AUDIT_ENTRY_HEADER] = 'm';
    pack_save(saved.len);
    assert_broken_at(5);
}

static void a_forged_index_of_parts_is_found_and_rebuilt(void **state)
{
    (void)state;
    fill_compressed();
    load(&file, "0000000002.idx");
    item_at(&saved, 1)[ITEM - CRYPTO_NODE_SIGNATURE_SIZE - AUDIT_KEY_SIZE] ^= 1; /* partition */
    uint8_t *forged = part_index_build((struct crypto_bytes){saved.bytes, saved.len}, 2, &file.len);
    memcpy(file.bytes, forged, file.len);
    free(forged);
    save(&file);
    assert_only_change("0000000002.idx");
    assert_int_equal(unlink(file.path.text), 0);
    assert_int_equal(site_reopen(&site), 0);
    assert_int_equal(verify(), 0);
}

static void forged_periods_are_found_and_rebuilt(void **state)
{
    struct periods periods;
    const struct summary first_day = {.period = {0, SITE_START_MS}};
    (void)state;
    fill();
    load(&saved, "periods");
    assert_int_equal(truncate(saved.path.text, (off_t)saved.len / 2), 0);
    assert_int_equal(periods_open(&periods, dir, &site.writer.head, true), 0);
    assert_int_equal(periods_add(&periods, &site.writer.head, 2, first_day), 0);
    periods_close(&periods);
    assert_only_change("periods");
    assert_int_equal(unlink(saved.path.text), 0);
    assert_int_equal(verify(), 0);
    assert_int_equal(site_reopen(&site), 0);
    load(&file, "periods");
    assert_int_equal(file.len, saved.len);
    assert_memory_equal(file.bytes, saved.bytes, saved.len);
}

/* The limits make the pack fail, and then the index. */
static void sealing_continues_after_a_full_disk(void **state)
{
    struct rlimit unlimited, limit;
    struct sealing sealing;
    (void)state;
    signal(SIGXFSZ, SIG_IGN);
    feature_enable();
    block_add(1);
    next_day(0);
    sealing_init(&sealing, &site.writer);
    assert_int_equal(getrlimit(RLIMIT_FSIZE, &unlimited), 0);
    for (limit = unlimited, limit.rlim_cur = 100; limit.rlim_cur <= 2000; limit.rlim_cur *= 20) {
        assert_int_equal(setrlimit(RLIMIT_FSIZE, &limit), 0);
        int status = sealing_run(&sealing);
        assert_int_equal(setrlimit(RLIMIT_FSIZE, &unlimited), 0);
        assert_int_equal(status, -EFBIG);
        assert_int_equal(verify(), 0);
    }
    assert_int_equal(sealing_run(&sealing), 0);
    load(&file, "0000000001.idx");
    assert_int_equal(verify(), 0);
}

static char other_dir[sizeof dir];
static int syncs_until_mount; /* 0 if no mount is planned */

/* Imitates a mount over `dir`, or undoes it. */
static void directories_exchange(void)
{
    assert_int_equal(renameat2(AT_FDCWD, dir, AT_FDCWD, other_dir, RENAME_EXCHANGE), 0);
}

/* Replaces the function of libc. A writer spends most of its time here. */
int fsync(int fd)
{
    if (syncs_until_mount > 0 && --syncs_until_mount == 0)
        directories_exchange();
    return (int)syscall(SYS_fsync, fd);
}

/* A collector on an empty mount point ends and seals a volume while the real archive arrives. */
static void an_archive_that_is_mounted_at_any_moment_stays_intact(void **state)
{
    fill();
    site_fini(&site);
    strcpy(other_dir, dir);

    for (int moment = 1;; moment++) {
        setup(state);
        feature_enable();
        block_add(1);

        syncs_until_mount = moment;
        site.writer.now_ms += DAY_MS;
        if (writer_expire(&site.writer, 0, 0) == 0) {
            struct sealing sealing;
            sealing_init(&sealing, &site.writer);
            (void)sealing_run(&sealing);
        }
        if (syncs_until_mount > 0) {
            assert_true(moment > 5);
            break;
        }

        assert_int_equal(verify(), 0);
        assert_int_equal(found.head.volume, 3);
        directories_exchange();
        teardown(state);
    }

    syncs_until_mount = 0;
    site_remove(other_dir);
}

static void a_copy_whose_head_is_older_than_a_pack_is_continued(void **state)
{
    (void)state;
    feature_enable();
    block_add(1);
    site_commit(&site);
    load(&saved, "head");
    block_add(1);
    next_day(0);
    site_commit(&site);
    save(&saved);
    assert_int_equal(verify(), 0);
    assert_int_equal(site_reopen(&site), 0);
    site.writer.now_ms += DAY_MS;
    block_add(0);
    next_day(0);
    site_commit(&site);
    assert_int_equal(verify(), 0);
    assert_int_equal(found.blocks, 2);
}

/* --- Rotation --------------------------------------------------------------------------------- */

static bool ctimes_hidden; /* as if the disk had damaged the files */

static void volumes_add(int count)
{
    for (int i = 0; i < count; i++) {
        block_add(1);
        next_day(0);
    }
    site_commit(&site);
}

/* Runs a round with two old volumes, as a new process would. Returns the number of changes. */
static size_t verify_round(bool stopped)
{
    const _Atomic bool stop = stopped;
    struct rotation rotation = {.dir = dir, .interval_ms = 1, .unit_ms = 1, .quota_min = 2};
    rotation_load(&rotation);
    if (ctimes_hidden)
        rotation.inspected_ms = UINT64_MAX;
    verification_fini(&found);
    found = (struct verification){
        .dir = dir, .crypto = site.parties.admin, .rotation = &rotation, .stop = &stop};
    assert_int_equal(verification_run(&found), 0);
    assert_int_equal(rotation_duration_ms(&rotation, 9), 5);
    rotation_fini(&rotation);
    return found.change_count;
}

static void a_round_takes_the_new_volumes_and_a_fixed_number_of_old_ones(void **state)
{
    (void)state;
    feature_enable();
    volumes_add(4);
    verify_round(true);
    assert_int_equal(verify_round(false), 0);
    assert_int_equal(found.volumes, 4 + 1);
    volumes_add(12);
    assert_int_equal(verify_round(false), 0);
    assert_int_equal(found.volumes, 12 + 1 + 2);
    assert_int_equal(verify_round(false), 0);
    assert_int_equal(found.volumes, 1 + 2);
}

/* Only the next volume's checkpoint shows that the last block is missing. */
static void a_rotation_finds_each_changed_volume_and_keeps_reporting_it(void **state)
{
    struct path name;
    (void)state;
    ctimes_hidden = true;
    volumes_add(6);
    assert_int_equal(verify_round(false), 0);
    for (uint32_t number = 1; number <= 6; number++) {
        load(&saved, volume_path("", number, &name) + 1);
        assert_int_equal(truncate(saved.path.text, (off_t)(saved.len - ITEM)), 0);
        for (int round = 0; round < 3; round++)
            verify_round(false);
        verify_round(true);
        for (int round = 0; round < 3; round++) {
            assert_int_equal(verify_round(false), 2); /* the index and the chain */
            assert_int_equal(found.changes[1].sequence, number);
        }
        save(&saved);
        assert_int_equal(verify_round(false), 0);
    }
    ctimes_hidden = false;
}

/* The rotation does not reach the first volumes in these rounds. */
static void a_changed_old_file_is_found_before_its_turn(void **state)
{
    static const char *const names[] = {"0000000001.idx", "0000000001.log"};
    struct periods periods;
    (void)state;
    feature_enable();
    volumes_add(20);
    assert_int_equal(verify_round(false), 0);
    for (size_t i = 0; i < KHO_COUNT_OF(names); i++) {
        usleep(30000); /* the file system's clock is coarse */
        load(&saved, names[i]);
        file = saved;
        file.bytes[file.len / 2] ^= 0x48;
        save(&file);
        verify_round(true);
        assert_int_not_equal(verify_round(false), 0);
        assert_string_equal(found.changes[0].file, names[i]);
        save(&saved);
        assert_int_equal(verify_round(false), 0);
    }
    assert_int_equal(periods_open(&periods, dir, &site.writer.head, true), 0);
    periods.count = 2;
    assert_int_equal(periods_add(&periods, &site.writer.head, 3, (struct summary){0}), 0);
    periods_close(&periods);
    assert_int_equal(verify_round(false), 1);
    assert_string_equal(found.changes[0].file, "periods");
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(an_untouched_archive_is_valid),
        TEST(a_change_of_any_byte_of_a_volume_is_found),
        TEST(an_edited_block_is_named),
        TEST(a_dropped_block_is_named),
        TEST(reordered_blocks_are_named),
        TEST(a_truncated_end_is_named_even_after_more_is_collected),
        TEST(each_removed_volume_is_named),
        TEST(an_index_that_hides_an_entry_is_found_and_rebuilt),
        TEST(a_block_with_another_key_needs_an_admins_map),
        TEST(the_head_and_the_maps_cannot_be_replaced),
        TEST(another_auditors_head_is_not_continued),
        TEST(another_auditors_checkpoint_expires_nothing),
        TEST(a_nodes_flaws_are_recorded_and_collection_goes_on),
        TEST(retention_removes_only_old_volumes_and_is_no_change),
        TEST(only_the_same_auditor_expires_a_volume_during_the_verification),
        TEST(only_committed_blocks_are_acknowledged_and_kept),
        TEST(collection_resumes_after_any_write_has_failed),
        TEST(one_signature_covers_a_response_but_no_forgery),
        TEST(a_forged_pack_is_found),
        TEST(a_forged_index_of_parts_is_found_and_rebuilt),
        TEST(forged_periods_are_found_and_rebuilt),
        TEST(sealing_continues_after_a_full_disk),
        TEST(an_archive_that_is_mounted_at_any_moment_stays_intact),
        TEST(a_copy_whose_head_is_older_than_a_pack_is_continued),
        TEST(a_round_takes_the_new_volumes_and_a_fixed_number_of_old_ones),
        TEST(a_rotation_finds_each_changed_volume_and_keeps_reporting_it),
        TEST(a_changed_old_file_is_found_before_its_turn),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
