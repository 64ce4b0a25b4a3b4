/* fuzz_archive.c: checks the readers of the files that the command line keeps outside a cluster.
 *
 * The first byte of an input selects one of `formats`, which gets the rest. To add a format, append
 * it to that table.
 *
 * An audit archive has four formats. Each starts from a valid archive with two volumes, replaces a
 * part of it with the input, and then searches and verifies it. */
#include "tests/fuzz/lib/fuzz.h"

#include <fcntl.h>
#include <unistd.h>

#include "client/lib/erasure/verify.h"
#include "client/tools/ops/audit/archive/search.h"
#include "client/tools/ops/audit/archive/targets.h"
#include "client/tools/ops/audit/archive/verification.h"
#include "client/tools/ops/encryption/encrypted_file.h"
#include "tests/lib/archive_site.h"
#include "tests/lib/fake_receipt.h"

/* --- An audit archive ------------------------------------------------------------------------- */

enum { HEAD, MAPS, FIRST_VOLUME, FIRST_INDEX, AUDIT_FILES };
enum { ROWS_OFFSET = INDEX_HEADER + INDEX_BUCKETS * INDEX_BUCKET };

static char g_dir[] = "/dev/shm/kho-fuzz-XXXXXX";
static struct site g_site;
static struct audit_file {
    const char *name;
    int fd;
    uint8_t *bytes; /* the valid contents */
    size_t len;
} g_files[AUDIT_FILES] = {
    {.name = "head"}, {.name = "maps"}, {.name = "0000000001.log"}, {.name = "0000000001.idx"}};

static void audit_block_add(uint32_t node)
{
    static const uint8_t text[] = "the map has changed";
    struct audit_key key = site_locate(&g_site, SITE_PEOPLE, "an/id"), last = {.partition = 4095};
    site_begin(&g_site, node);
    uint16_t client = site_client(&g_site, "tax", "assessment");
    site_key(&g_site, client, AUDIT_ACTION_PROBE, SITE_PEOPLE, "an/id");
    site_key(&g_site, client, AUDIT_ACTION_PUT, SITE_PEOPLE, "an/id");
    site_key(&g_site, client, AUDIT_ACTION_READ, SITE_CARS, "an/1");
    site_range(&g_site, client, AUDIT_ACTION_LIST, SITE_PEOPLE, key, key);
    site_range(&g_site, client, AUDIT_ACTION_CHANGES, SITE_PEOPLE, (struct audit_key){0}, last);
    site_entry(&g_site, &(struct audit_entry){.kind = AUDIT_EVENT,
                                              .action = AUDIT_ACTION_MAP,
                                              .body = text,
                                              .body_len = sizeof text - 1});
    site_end(&g_site);
}

static void audit_remove(void)
{
    site_fini(&g_site);
    site_remove(g_dir);
}

static void audit_create(void)
{
    if (g_site.writer.dir != NULL)
        return;
    KHO_ASSERT(mkdtemp(g_dir) != NULL);
    site_init(&g_site, g_dir, NULL);
    atexit(audit_remove);
    audit_block_add(0);
    g_site.headers[1].flags = AUDIT_BLOCK_GAP;
    audit_block_add(1);
    g_site.writer.volume_max = 1;
    audit_block_add(0);
    site_commit(&g_site);
    for (struct audit_file *file = g_files; file < g_files + AUDIT_FILES; file++) {
        struct path path;
        struct crypto_bytes mapped;
        KHO_ASSERT(file_map(archive_path(g_dir, file->name, &path), UINT64_MAX, &mapped) == 0);
        file->bytes = fuzz_copy(mapped.data, mapped.len);
        file->len = mapped.len;
        file_unmap(&mapped);
        KHO_ASSERT((file->fd = open(path.text, O_WRONLY)) >= 0);
    }
}

/* Replaces a file from `offset` to its end. */
static void audit_write(int which, size_t offset, const uint8_t *bytes, size_t len)
{
    KHO_ASSERT(pwrite(g_files[which].fd, bytes, len, (off_t)offset) == (ssize_t)len);
    KHO_ASSERT(ftruncate(g_files[which].fd, (off_t)(offset + len)) == 0);
}

static void audit_search(void)
{
    static const struct crypto_bytes key = {(const uint8_t *)"an/id", 5};
    struct search search;
    struct gap_text text;
    if (search_open(&search, g_dir) == 0) {
        search.events = true;
        (void)search_add(&search, "people", key, false);
        (void)search_add(&search, "cars", key, true);
        search_run(&search);
    }
    for (size_t i = 0; i < search.access_count; i++) {
        const struct access *access = &search.accesses[i];
        KHO_ASSERT(access->action != AUDIT_ACTION_NONE && access->action < AUDIT_ACTION_END);
        KHO_ASSERT(access->client == NULL || access->client->len == AUDIT_CLIENT_SIZE);
        KHO_ASSERT((access->text != NULL) == (access->kind == AUDIT_EVENT));
        KHO_ASSERT(i == 0 || access[-1].time_ms <= access->time_ms);
        for (size_t k = 0; k < access->source_count; k++)
            KHO_ASSERT(access->sources[k] < search.head.chain_count);
    }
    for (size_t i = 0; i < search.gap_count; i++)
        gap_describe(&search.gaps[i], &text);
    search_fini(&search);
}

/* Replaces the end of a file, and checks that the verification fails exactly if that changes it. */
static void audit_check(int which, size_t offset, const uint8_t *bytes, size_t len)
{
    const struct audit_file *file = &g_files[which];
    struct verification verification = {.dir = g_dir, .crypto = g_site.parties.admin};
    const struct crypto_bytes original = {file->bytes + offset, file->len - offset};
    /* Bytes after the head's checkpoint and after the committed maps are ignored. */
    size_t used = which == HEAD || which == MAPS ? kho_min(len, original.len) : len;
    audit_write(which, offset, bytes, len);
    audit_search();
    bool valid = verification_run(&verification) == 0 && verification.change_count == 0;
    KHO_ASSERT(valid == crypto_bytes_equal(original, (struct crypto_bytes){bytes, used}));
    verification_fini(&verification);
    audit_write(which, offset, original.data, original.len);
}

static size_t audit_seed(int which, size_t offset, uint8_t *to, size_t max)
{
    size_t len = kho_min(g_files[which].len - offset, max);
    memcpy(to, g_files[which].bytes + offset, len);
    return len;
}

/* The input is the head. Its checksum is corrected. */
static void audit_head_run(const uint8_t *bytes, size_t len)
{
    uint8_t *head = fuzz_copy(bytes, len);
    size_t size = checkpoint_size((struct crypto_bytes){head, len});
    audit_create();
    if (size > 0) {
        head[37] = head[38] = head[39] = 0; /* looking for many missing volumes is slow */
        kho_store64(head + size - 8, XXH3_64bits(head, size - 8));
    }
    audit_check(HEAD, 0, head, len);
    free(head);
}

static size_t audit_head_seed(uint8_t *to, size_t max)
{
    audit_create();
    return audit_seed(HEAD, 0, to, max);
}

/* The input replaces the start of the only map. Its hash is corrected. */
static void audit_maps_run(const uint8_t *bytes, size_t len)
{
    audit_create();
    size_t size = g_files[MAPS].len;
    uint8_t *map = fuzz_copy(g_files[MAPS].bytes, size);
    memcpy(map, bytes, kho_min(len, size));
    memcpy(map + 32, map_hash(map, size).bytes, 16);
    audit_check(MAPS, 0, map, size);
    free(map);
}

static size_t audit_maps_seed(uint8_t *to, size_t max)
{
    audit_create();
    return audit_seed(MAPS, 0, to, kho_min(max, 1088));
}

/* The input is the first volume. It is searched with and without its own index. */
static void audit_volume_run(const uint8_t *bytes, size_t len)
{
    size_t index_len;
    audit_create();
    uint8_t *index = index_build((struct crypto_bytes){bytes, len}, 1, &index_len);
    audit_write(FIRST_INDEX, 0, index, index_len);
    audit_check(FIRST_VOLUME, 0, bytes, len);
    audit_write(FIRST_INDEX, 0, index, 0);
    audit_write(FIRST_VOLUME, 0, bytes, len);
    audit_search();
    audit_write(FIRST_VOLUME, 0, g_files[FIRST_VOLUME].bytes, g_files[FIRST_VOLUME].len);
    audit_write(FIRST_INDEX, 0, g_files[FIRST_INDEX].bytes, g_files[FIRST_INDEX].len);
    free(index);
}

static size_t audit_volume_seed(uint8_t *to, size_t max)
{
    audit_create();
    return audit_seed(FIRST_VOLUME, 0, to, max);
}

/* The input is the rows of the first index. The checksums of the buckets are corrected. */
static void audit_index_run(const uint8_t *bytes, size_t len)
{
    audit_create();
    uint8_t *index = malloc(ROWS_OFFSET + len);
    KHO_ASSERT(index != NULL);
    memcpy(index, g_files[FIRST_INDEX].bytes, ROWS_OFFSET);
    memcpy(index + ROWS_OFFSET, bytes, len);
    for (uint8_t *bucket = index + INDEX_HEADER; bucket < index + ROWS_OFFSET;
         bucket += INDEX_BUCKET) {
        size_t first = kho_load32(bucket), count = kho_load32(bucket + 4);
        if (count > 0 && (first + count) * INDEX_ROW <= len)
            kho_store32(bucket + 8, (uint32_t)XXH3_64bits_withSeed(bytes + first * INDEX_ROW,
                                                                   count * INDEX_ROW, count));
    }
    audit_check(FIRST_INDEX, 0, index, ROWS_OFFSET + len);
    free(index);
}

static size_t audit_index_seed(uint8_t *to, size_t max)
{
    audit_create();
    return audit_seed(FIRST_INDEX, ROWS_OFFSET, to, max);
}

/* --- A receipt -------------------------------------------------------------------------------- */

static struct fake_receipt g_fake_receipt;

static const struct receipt *receipt_original(void)
{
    static struct receipt *original;
    if (original == NULL) {
        fake_receipt_init(&g_fake_receipt);
        original = fake_receipt_build(&g_fake_receipt);
    }
    return original;
}

/* Has the nodes sign whatever the input claims. Its encoding must be the only one. */
static void receipt_sign_again(const struct receipt *input)
{
    const char *reason;
    g_fake_receipt.claim = input->claim;
    struct receipt *again = fake_receipt_build(&g_fake_receipt);
    KHO_ASSERT(crypto_bytes_equal((struct crypto_bytes){again->view.bytes, again->claim_len},
                                  (struct crypto_bytes){input->view.bytes, input->claim_len}));
    if (receipt_judge(&g_fake_receipt.admin.crypto, again, &reason) == 0)
        KHO_ASSERT(again->view.state == KHO_RECEIPT_COMPLETE);
    free(again);
}

/* The input is a receipt. It may be complete only if it has the claim of the original. */
static void receipt_run(const uint8_t *bytes, size_t len)
{
    const struct receipt *original = receipt_original();
    struct receipt *input;
    const char *reason;
    if (receipt_decode(NULL, bytes, len, &input) != 0)
        return;
    if (receipt_judge(&g_fake_receipt.admin.crypto, input, &reason) == 0 &&
        input->view.state == KHO_RECEIPT_COMPLETE)
        KHO_ASSERT(len == original->view.len &&
                   memcmp(bytes, original->view.bytes, original->claim_len) == 0);
    receipt_sign_again(input);
    free(input);
}

static size_t receipt_seed(uint8_t *to, size_t max)
{
    size_t len = kho_min(receipt_original()->view.len, max);
    memcpy(to, receipt_original()->view.bytes, len);
    return len;
}

/* --- An encrypted backup or export ------------------------------------------------------------ */

enum {
    PLAIN_LEN = ENCRYPTED_CONTENTS + 100,
    ENCRYPTED_LEN = ENCRYPTED_HEADER + PLAIN_LEN + 2 * CIPHER_TAG_SIZE,
    ENCRYPTED_MAX = ENCRYPTED_LEN + 64
};

static const struct keyring g_keyring = {.count = 1, .keys = {{.id = {{1}}, .key = {{2}}}}};
static uint8_t g_plain[PLAIN_LEN], g_encrypted[ENCRYPTED_MAX];

static void encrypted_create(void)
{
    struct encrypted_writer *writer;
    if (g_encrypted[0] != 0)
        return;
    for (size_t i = 0; i < PLAIN_LEN; i++)
        g_plain[i] = (uint8_t)(i % 251);
    FILE *out = fmemopen(g_encrypted, sizeof g_encrypted, "w");
    KHO_ASSERT(encrypted_writer_create(&g_keyring, out, ENCRYPTED_SEQUENTIAL, &writer) == 0);
    KHO_ASSERT(fwrite(g_plain, 1, PLAIN_LEN, encrypted_writer_stream(writer)) == PLAIN_LEN);
    KHO_ASSERT(encrypted_writer_destroy(writer, 0) == 0 && fclose(out) == 0);
}

static ssize_t encrypted_read_cb(void *arg, uint8_t *to, size_t space)
{
    struct crypto_bytes *left = arg;
    size_t len = kho_min(space, left->len);
    memcpy(to, left->data, len);
    *left = (struct crypto_bytes){left->data + len, left->len - len};
    return (ssize_t)len;
}

/* The input is { length 4, offset 4, mask }. A valid file is cut or extended to that length, and
 * the mask flips its bits from the offset on. The reader must refuse it exactly if it has changed,
 * and must never return a wrong byte. */
static void encrypted_run(const uint8_t *bytes, size_t len)
{
    static uint8_t file[ENCRYPTED_MAX], part[PLAIN_LEN];
    struct encrypted_reader *reader;
    if (len < 8)
        return;
    encrypted_create();
    struct crypto_bytes left = {file, kho_load32(bytes) % ENCRYPTED_MAX};
    memcpy(file, g_encrypted, sizeof file);
    for (size_t i = 8; i < len; i++)
        file[(kho_load32(bytes + 4) + i - 8) % ENCRYPTED_MAX] ^= bytes[i];
    bool intact = crypto_bytes_equal(left, (struct crypto_bytes){g_encrypted, ENCRYPTED_LEN});
    KHO_ASSERT(encrypted_reader_create(&g_keyring, encrypted_read_cb, &left, &reader) == 0);
    size_t total = 0;
    ssize_t got;
    for (; (got = encrypted_reader_read(reader, part, sizeof part)) > 0; total += (size_t)got)
        KHO_ASSERT((size_t)got <= PLAIN_LEN - total &&
                   memcmp(part, g_plain + total, (size_t)got) == 0);
    KHO_ASSERT(intact ? got == 0 && total == PLAIN_LEN : got < 0);
    encrypted_reader_destroy(reader);
}

static size_t encrypted_seed(uint8_t *to, size_t max)
{
    if (max < 16)
        return 0;
    memset(to, 0, 16);
    kho_store32(to, ENCRYPTED_LEN);
    return 16;
}

/* --- The target ------------------------------------------------------------------------------- */

static const struct {
    void (*run)(const uint8_t *bytes, size_t len);
    size_t (*seed)(uint8_t *to, size_t max); /* writes a valid input, and returns its length */
} formats[] = {
    {audit_head_run, audit_head_seed},     {audit_maps_run, audit_maps_seed},
    {audit_volume_run, audit_volume_seed}, {audit_index_run, audit_index_seed},
    {receipt_run, receipt_seed},           {encrypted_run, encrypted_seed},
};

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    if (len == 0)
        return 0;
    uint8_t *rest = fuzz_copy(bytes + 1, len - 1);
    formats[bytes[0] % KHO_COUNT_OF(formats)].run(rest, len - 1);
    free(rest);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    if (n >= KHO_COUNT_OF(formats) || max < 2)
        return 0;
    to[0] = (uint8_t)n;
    return 1 + formats[n].seed(to + 1, max - 1);
}
