/* ingest_producer.c: stores the lines of a growing file as events, in packs.
 *
 *   example_ingest_producer SOURCE FILE
 *
 * KHO_CLUSTER and KHO_CERTS name the cluster, and a service with the right `write` on both
 * collections. client/doc/feed.md explains the design, and ingest_consumer.py reads the packs.
 *
 *   collection  key            value
 *   sources     SOURCE         the plan: decimal offsets in the file, with a space between them
 *   packs       SOURCE/OFFSET  whole lines, from that offset to the next one in a plan
 *
 * The plan "500 800 950" says that all bytes before 500 are stored, and that the next packs have
 * the bytes from 500 to 800, and from 800 to 950. The producer stores those packs, and then
 * replaces the plan by compare-and-swap with one that begins at 950. It appends " #" and a checksum
 * of the bytes before the last offset, by which it notices if it is given another file.
 *
 * A pack's bounds are thus decided before anybody writes it, so every write of its key has the same
 * value. Such a write may be repeated or arrive late. After any failure, including a write in
 * doubt, the producer therefore just reads the plan again, as it does when it starts. It may be
 * killed at any time, and it exits with 1 after an error that needs an admin. */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <uv.h>

#include <kho/kho.h>

#define SOURCES "sources"
#define PACKS   "packs"

enum {
    PACK_BYTES_MAX = 256 << 10, /* also limits the length of a line */
    PLAN_PACKS_MAX = 16,
    SOURCE_LEN_MAX = 200,
    OFFSET_TEXT_SIZE = 21, /* 19 digits, a separator and a terminator */
    CHECKSUM_LEN = 10,     /* a space, '#' and 8 hexadecimal digits */
    CHECKED_BYTES_MAX = 4096,
    PLAN_TEXT_SIZE = (PLAN_PACKS_MAX + 1) * OFFSET_TEXT_SIZE + CHECKSUM_LEN,
    POLL_MS = 100,       /* the time for which new lines gather at the end of the file */
    IDLE_POLLS_MAX = 50, /* the polls that find no new lines, per read of the plan */
    RETRY_MS = 500,
    PACKS_DEADLINE_MS = 60000 /* enough for three copies of a plan's packs at 2 Mbit/s */
};

/* Pack i has the bytes from offsets[i] to offsets[i + 1]. All bytes before offsets[0] are stored.
 */
struct plan {
    int64_t offsets[PLAN_PACKS_MAX + 1];
    size_t pack_count;
    char checksum[CHECKSUM_LEN + 1]; /* is empty if an admin has written the plan */
};

/* The producer has one call in flight, or else waits for its timer. */
struct producer {
    const char *source, *path;
    int fd;
    struct kho *client;
    uv_timer_t timer;
    unsigned idle_polls;
    struct plan plan;           /* the latest one that was read or submitted */
    struct kho_version version; /* of the stored plan; zero if the source has none yet */
    char packs[PLAN_PACKS_MAX][PACK_BYTES_MAX];
};

static void plan_read(struct producer *producer);
static void plan_advance(struct producer *producer);

/* --- Failures --------------------------------------------------------------------------------- */

/* Nothing needs to be saved or closed, because the next start is like one after a crash. */
static _Noreturn void producer_exit(const struct producer *producer, const char *what,
                                    const char *cause)
{
    fprintf(stderr, "%s: %s: %s\n", producer->source, what, cause);
    exit(1);
}

static void on_retry(uv_timer_t *timer)
{
    plan_read(timer->data);
}

/* Starts again from the stored plan after a pause, or exits if that cannot help. `detail` may be
 * NULL. */
static void producer_retry(struct producer *producer, const char *what, int status,
                           const char *detail)
{
    /* The first two mean that another producer has interfered. The third can follow a node's crash.
     */
    bool may_pass = status == KHO_ECHANGED || status == KHO_EUNDECIDABLE ||
                    status == KHO_EUNKNOWN || kho_error_is_retryable(status);
    fprintf(stderr, "%s: %s: %s\n", producer->source, what, kho_strerror(status));
    if (detail != NULL)
        fprintf(stderr, "  %s\n", detail);
    if (!may_pass)
        exit(1);

    uv_timer_start(&producer->timer, on_retry, RETRY_MS, 0);
}

/* --- The file --------------------------------------------------------------------------------- */

/* Reads `size` bytes, or fewer at the end of the file, and returns their number. This blocks the
 * loop, which has nothing else to do. A service with other work would use uv_fs_read(). */
static size_t file_read(const struct producer *producer, int64_t offset, size_t size, char *to)
{
    size_t len = 0;
    while (len < size) {
        ssize_t got = pread(producer->fd, to + len, size - len, offset + (int64_t)len);
        if (got < 0)
            producer_exit(producer, producer->path, strerror(errno));
        if (got == 0)
            break;
        len += (size_t)got;
    }
    return len;
}

static _Noreturn void file_mismatch(const struct producer *producer)
{
    producer_exit(producer, producer->path,
                  "the file does not match the source's plan; if it is a new file, give it a new "
                  "source name");
}

/* Computes the checksum (FNV-1a) of the last bytes before `end`. Exits unless a line ends there. */
static void file_checksum(const struct producer *producer, int64_t end,
                          char ret_checksum[CHECKSUM_LEN + 1])
{
    char bytes[CHECKED_BYTES_MAX];
    size_t len = end < CHECKED_BYTES_MAX ? (size_t)end : CHECKED_BYTES_MAX;
    if (file_read(producer, end - (int64_t)len, len, bytes) != len ||
        (len > 0 && bytes[len - 1] != '\n'))
        file_mismatch(producer);

    uint32_t hash = 2166136261u;
    for (size_t i = 0; i < len; i++)
        hash = (hash ^ (uint8_t)bytes[i]) * 16777619u;
    snprintf(ret_checksum, CHECKSUM_LEN + 1, " #%08" PRIx32, hash);
}

/* Exits if the file was truncated or replaced since the current plan was made. Call this after
 * reading from the file, so that it also covers what was read. */
static void file_check(const struct producer *producer)
{
    const struct plan *plan = &producer->plan;
    char checksum[CHECKSUM_LEN + 1];
    file_checksum(producer, plan->offsets[plan->pack_count], checksum);
    if (plan->checksum[0] != '\0' && strcmp(plan->checksum, checksum) != 0)
        file_mismatch(producer);
}

/* Returns true if the path now leads to another file, whose lines nobody would store. */
static bool file_is_rotated(const struct producer *producer)
{
    struct stat opened, named;
    if (fstat(producer->fd, &opened) != 0 || stat(producer->path, &named) != 0)
        return false;
    return opened.st_dev != named.st_dev || opened.st_ino != named.st_ino;
}

/* Returns a plan for the complete lines from `start` on. It has no packs if there are none. */
static struct plan file_cut(struct producer *producer, int64_t start)
{
    struct plan plan = {.offsets = {start}};
    char *bytes = producer->packs[0];

    for (bool more = true; more && plan.pack_count < PLAN_PACKS_MAX;) {
        int64_t offset = plan.offsets[plan.pack_count];
        size_t len = file_read(producer, offset, PACK_BYTES_MAX, bytes);
        more = len == PACK_BYTES_MAX;
        while (len > 0 && bytes[len - 1] != '\n')
            len--;

        /* Give up on a long line only once the lines before it have been published. */
        if (len == 0 && more && plan.pack_count == 0 && producer->plan.pack_count == 0)
            producer_exit(producer, producer->path,
                          "the next line is longer than 256 KiB; raise PACK_BYTES_MAX");
        if (len == 0)
            break;
        plan.offsets[++plan.pack_count] = offset + (int64_t)len;
    }

    file_checksum(producer, plan.offsets[plan.pack_count], plan.checksum);
    file_check(producer);

    /* Otherwise a power cut could take these lines back, and others could get their offsets. */
    if (plan.pack_count > 0 && fdatasync(producer->fd) != 0)
        producer_exit(producer, producer->path, strerror(errno));
    return plan;
}

/* --- The text of a plan ----------------------------------------------------------------------- */

static size_t plan_format(const struct plan *plan, char ret_text[PLAN_TEXT_SIZE])
{
    size_t len = 0;
    for (size_t i = 0; i <= plan->pack_count; i++)
        len += (size_t)snprintf(ret_text + len, PLAN_TEXT_SIZE - len, "%s%" PRId64,
                                i > 0 ? " " : "", plan->offsets[i]);
    return len + (size_t)snprintf(ret_text + len, PLAN_TEXT_SIZE - len, "%s", plan->checksum);
}

/* Returns false if the value is no plan, or exceeds this program's limits. */
static bool plan_parse(const char *value, size_t len, struct plan *ret_plan)
{
    struct plan plan = {.pack_count = 0};
    if (len > CHECKSUM_LEN && memcmp(value + len - CHECKSUM_LEN, " #", 2) == 0) {
        len -= CHECKSUM_LEN;
        memcpy(plan.checksum, value + len, CHECKSUM_LEN);
    }

    bool has_digits = false;
    for (size_t i = 0; i < len; i++) {
        int64_t *offset = &plan.offsets[plan.pack_count];
        if (value[i] >= '0' && value[i] <= '9' && *offset < INT64_MAX / 10)
            *offset = *offset * 10 + (value[i] - '0');
        else if (value[i] == ' ' && has_digits && plan.pack_count < PLAN_PACKS_MAX)
            plan.pack_count++;
        else
            return false;
        has_digits = value[i] != ' ';
    }

    for (size_t i = 0; i < plan.pack_count; i++) {
        int64_t size = plan.offsets[i + 1] - plan.offsets[i];
        if (size <= 0 || size > PACK_BYTES_MAX)
            return false;
    }

    if (has_digits)
        *ret_plan = plan;
    return has_digits;
}

/* --- Storing the planned packs ---------------------------------------------------------------- */

static void on_poll(uv_timer_t *timer)
{
    plan_advance(timer->data);
}

static void on_packs_stored(struct kho *client, const struct kho_result *results, size_t count,
                            void *arg)
{
    struct producer *producer = arg;
    (void)client;
    for (size_t i = 0; i < count; i++) {
        if (results[i].outcome != KHO_APPLIED) {
            producer_retry(producer, "cannot store a pack", results[i].status, results[i].detail);
            return;
        }
    }

    /* A full plan means that more lines are waiting. */
    uv_timer_start(&producer->timer, on_poll, count == PLAN_PACKS_MAX ? 0 : POLL_MS, 0);
}

static void packs_store(struct producer *producer)
{
    const struct plan *plan = &producer->plan;
    if (plan->pack_count == 0) {
        plan_advance(producer);
        return;
    }

    char keys[PLAN_PACKS_MAX][SOURCE_LEN_MAX + OFFSET_TEXT_SIZE];
    struct kho_item items[PLAN_PACKS_MAX];
    for (size_t i = 0; i < plan->pack_count; i++) {
        int64_t start = plan->offsets[i], end = plan->offsets[i + 1];
        int key_len = snprintf(keys[i], sizeof keys[i], "%s/%" PRId64, producer->source, start);
        size_t len = file_read(producer, start, (size_t)(end - start), producer->packs[i]);
        if (len != (size_t)(end - start) || producer->packs[i][len - 1] != '\n')
            file_mismatch(producer);
        items[i] = (struct kho_item){.key = keys[i],
                                     .key_len = (size_t)key_len,
                                     .value = producer->packs[i],
                                     .value_len = len};
    }
    file_check(producer);

    int error = kho_put(producer->client, PACKS, items, plan->pack_count, PACKS_DEADLINE_MS,
                        on_packs_stored, producer, NULL);
    if (error != 0)
        producer_retry(producer, "cannot store a pack", error, NULL);
}

/* --- Reading and replacing the plan ----------------------------------------------------------- */

static void on_plan_stored(struct kho *client, const struct kho_result *result, size_t count,
                           void *arg)
{
    struct producer *producer = arg;
    (void)client;
    (void)count;

    /* A plan in doubt needs no token. If it arrives later, its condition still protects the plans
     * of others, and the next compare-and-swap of this producer notices it. */
    if (result->outcome != KHO_APPLIED) {
        producer_retry(producer, "cannot store the plan", result->status, result->detail);
        return;
    }

    producer->version = result->version;
    packs_store(producer);
}

/* Publishes the packs of the current plan, which must all be stored, and plans the next ones. */
static void plan_advance(struct producer *producer)
{
    /* Look at the path first, so that the lines from before a rotation are still stored. */
    bool rotated = file_is_rotated(producer);
    struct plan next = file_cut(producer, producer->plan.offsets[producer->plan.pack_count]);
    if (next.pack_count == 0 && producer->plan.pack_count == 0) {
        if (rotated)
            producer_exit(producer, producer->path,
                          "a new file has this path; give it a new source name, and continue this "
                          "source with the old file's new path");

        /* A restore or a rewind may bring back an older plan. Without new lines, there is no
         * compare-and-swap that would notice it. */
        bool must_read = ++producer->idle_polls % IDLE_POLLS_MAX == 0;
        uv_timer_start(&producer->timer, must_read ? on_retry : on_poll, POLL_MS, 0);
        return;
    }

    char text[PLAN_TEXT_SIZE];
    const struct kho_item item = {
        .key = producer->source,
        .key_len = strlen(producer->source),
        .value = text,
        .value_len = plan_format(&next, text),
        .condition = producer->version.counter != 0 ? KHO_IF_VERSION : KHO_IF_ABSENT,
        .version = producer->version,
    };
    producer->plan = next;

    int error = kho_put(producer->client, SOURCES, &item, 1, 0, on_plan_stored, producer, NULL);
    if (error != 0)
        producer_retry(producer, "cannot store the plan", error, NULL);
}

static void on_plan_read(struct kho *client, const struct kho_result *result, size_t count,
                         void *arg)
{
    struct producer *producer = arg;
    (void)client;
    (void)count;

    if (result->status == KHO_ENOTFOUND) {
        producer->plan = (struct plan){.offsets = {0}};
        producer->version = (struct kho_version){0};
    } else if (result->status != 0) {
        producer_retry(producer, "cannot read the plan", result->status, result->detail);
        return;
    } else if (plan_parse(result->value, result->value_len, &producer->plan)) {
        producer->version = result->version;
    } else {
        producer_exit(producer, "the plan is invalid",
                      "replace its record in '" SOURCES "' with the offset at which to continue");
    }

    packs_store(producer);
}

static void plan_read(struct producer *producer)
{
    const struct kho_item item = {.key = producer->source, .key_len = strlen(producer->source)};
    int error = kho_get(producer->client, SOURCES, &item, 1, 0, on_plan_read, producer, NULL);
    if (error != 0)
        producer_retry(producer, "cannot read the plan", error, NULL);
}

/* --- Startup ---------------------------------------------------------------------------------- */

static void producer_connect(struct producer *producer, uv_loop_t *loop)
{
    struct kho_options *options = kho_options_create();
    kho_options_use_environment(options);

    /* The client accepts calls while it connects, so it needs no callback here. */
    int error = kho_open(loop, options, NULL, NULL, &producer->client);
    if (error != 0) {
        const char *cause = kho_options_error(options);
        producer_exit(producer, "cannot connect", cause != NULL ? cause : kho_strerror(error));
    }
    kho_options_destroy(options);
}

int main(int argc, char **argv)
{
    static struct producer producer; /* too large for the stack */
    if (argc != 3 || argv[1][0] == '\0' || strlen(argv[1]) > SOURCE_LEN_MAX) {
        fprintf(stderr, "usage: %s SOURCE FILE\nSOURCE is a name of up to %d bytes.\n", argv[0],
                SOURCE_LEN_MAX);
        return 2;
    }

    producer.source = argv[1];
    producer.path = argv[2];
    producer.fd = open(producer.path, O_RDONLY | O_CLOEXEC);
    if (producer.fd < 0)
        producer_exit(&producer, producer.path, strerror(errno));

    uv_loop_t *loop = uv_default_loop();
    uv_timer_init(loop, &producer.timer);
    producer.timer.data = &producer;
    producer_connect(&producer, loop);

    plan_read(&producer);
    return uv_run(loop, UV_RUN_DEFAULT);
}
