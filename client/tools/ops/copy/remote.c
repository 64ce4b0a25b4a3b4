/* remote.c: see remote.h.
 *
 * Every request is private to the caller that waits for it. Only reports that nobody waits for, and
 * the client's log events, reach kho_queue_take(). The next such report discards them. */
#include "client/tools/ops/copy/remote.h"

#include <uv.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <internal/base/hash.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/lanes.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/topology.h"

/* How long to wait for the map authority to confirm the map. Records can be copied without it. */
enum { REFRESH_MS = 2000, REFRESH_PAUSE_MS = 50 };

/* Opens the queue on remote->cluster. After an error, the remote is closed. */
static int open_queue(struct remote *remote, const struct target *target, struct ops_error *error)
{
    struct kho_completion connected = {0};
    int rc = target_open_queue(target, remote->cluster, &remote->queue);
    if (rc == 0)
        rc = remote_call(remote, (struct kho_request){.operation = KHO_OP_CONNECT}, &connected);
    kho_completions_release(&connected, 1);
    if (rc != 0) {
        ops_fail(error, rc, "cannot connect: %s", remote_strerror(remote, rc));
        remote_fini(remote);
    }
    return rc;
}

int remote_init(struct remote *remote, const struct target *target, struct ops_error *error)
{
    struct kho_map map;
    *remote = (struct remote){.connection = NULL};
    int rc = connection_create(target, &remote->connection, error);
    if (rc != 0)
        return rc;

    bool has_map = topology_map(remote->connection->client, &map);
    KHO_ASSERT(has_map);
    memcpy(remote->cluster, map.cluster, sizeof map.cluster);
    return open_queue(remote, target, error);
}

int remote_init_lane(struct remote *remote, const struct remote *job, const struct lane *lane,
                     struct ops_error *error)
{
    const struct target target = lane_target(lane, &job->connection->target);
    *remote = (struct remote){.connection = NULL};
    memcpy(remote->cluster, job->cluster, sizeof job->cluster);
    return open_queue(remote, &target, error);
}

void remote_fini(struct remote *remote)
{
    kho_queue_destroy(remote->queue);
    connection_close(remote->connection);
    *remote = (struct remote){.connection = NULL};
}

/* --- Requests --------------------------------------------------------------------------------- */

void remote_note_denial(struct remote *remote, int status, const char *detail)
{
    snprintf(remote->denial, sizeof remote->denial, "%s",
             status == KHO_EDENIED && detail != NULL ? detail : "");
}

const char *remote_strerror(const struct remote *remote, int status)
{
    return status == KHO_EDENIED && remote->denial[0] != '\0' ? remote->denial
                                                              : ops_strerror(status);
}

int remote_submit(struct remote *remote, struct kho_request request, uint64_t *ret_tag)
{
    /* On a slow link, the wait for room can outlast the deadline. The requests that occupy the room
     * time out by themselves if they make no progress. */
    int rc;
    do
        rc = kho_queue_start(remote->queue, &request, ret_tag);
    while (rc == KHO_EDEADLINE);
    return rc;
}

int remote_call(struct remote *remote, struct kho_request request,
                struct kho_completion *ret_completion)
{
    uint64_t tag;
    *ret_completion = (struct kho_completion){0};
    int rc = remote_submit(remote, request, &tag);
    if (rc == 0)
        rc = kho_queue_finish(remote->queue, tag, ret_completion);
    remote_note_denial(remote, rc, ret_completion->detail);
    return rc;
}

/* --- Collections ------------------------------------------------------------------------------ */

static int collections_list(struct remote *remote, struct kho_completion *ret_completion)
{
    const struct kho_request request = {.operation = KHO_OP_COLLECTIONS, .deadline_ms = REFRESH_MS};
    return remote_call(remote, request, ret_completion);
}

/* Waits until the queue's map is as new as the connection's. If the nodes are slow, a listing
 * succeeds with the map that the queue has, which may lack the caller's own changes. */
static int queue_catch_up(struct remote *remote)
{
    struct kho_cluster_info own = {0};
    (void)kho_cluster(remote->connection->client, &own);
    const uint64_t until_ms = clock_ms() + remote->connection->deadline_ms;

    for (unsigned attempt = 0;; attempt++) {
        uint64_t epoch = 0;
        int rc = remote_epoch(remote, &epoch);
        if (rc != 0 || epoch >= own.epoch)
            return rc;
        if (attempt > 0 && clock_ms() >= until_ms)
            return KHO_EUNAVAILABLE;

        struct kho_completion unused;
        uv_sleep(attempt > 0 ? REFRESH_PAUSE_MS : 0);
        rc = collections_list(remote, &unused);
        kho_completions_release(&unused, 1);
        if (rc != 0)
            return rc;
    }
}

int remote_collections(struct remote *remote, struct kho_completion *ret_completion)
{
    *ret_completion = (struct kho_completion){0};
    const int rc = remote->connection != NULL ? queue_catch_up(remote) : 0;
    return rc != 0 ? rc : collections_list(remote, ret_completion);
}

int remote_find(struct remote *remote, const char *name, struct kho_collection_info *ret_settings)
{
    struct kho_completion listed;
    int rc = remote_collections(remote, &listed);
    if (rc == 0) {
        *ret_settings = (struct kho_collection_info){.id = 0};
        for (size_t i = 0; i < listed.count; i++)
            if (strcmp(listed.collections[i].name, name) == 0)
                *ret_settings = listed.collections[i];
        ret_settings->name = NULL;
    }
    kho_completions_release(&listed, 1);
    return rc;
}

int remote_epoch(struct remote *remote, uint64_t *ret_epoch)
{
    struct kho_completion listed;
    int rc = remote_call(remote, (struct kho_request){.operation = KHO_OP_COUNTERS}, &listed);
    for (size_t i = 0; rc == 0 && i < listed.count; i++)
        if (strcmp(listed.counters[i].name, "map.epoch") == 0)
            *ret_epoch = listed.counters[i].value;
    kho_completions_release(&listed, 1);
    return rc;
}

struct connection *remote_caught_up(struct remote *remote)
{
    struct kho_cluster_info info = {0};
    uint64_t epoch = 0;
    kho_cluster(remote->connection->client, &info);
    if (remote_epoch(remote, &epoch) != 0 || epoch > info.epoch)
        connection_refresh(remote->connection);
    return remote->connection;
}

int remote_check_name(const char *name, struct ops_error *error)
{
    if (!collection_name_valid(name, strlen(name)))
        return ops_fail(error, KHO_ECOLLECTIONNAME, "%s: %s", name,
                        kho_strerror(KHO_ECOLLECTIONNAME));
    return reserved_check(name, error);
}

uint64_t remote_random_id(void)
{
    uint64_t id;
    int rc = uv_random(NULL, NULL, &id, sizeof id, 0, NULL);
    KHO_ASSERT(rc == 0);
    return id;
}

void remote_staging_name(const char *name, char ret[COLLECTION_NAME_SIZE])
{
    snprintf(ret, COLLECTION_NAME_SIZE, "%.40s.restoring-%08x", name, (uint32_t)remote_random_id());
}

bool remote_is_staging_name(const char *text, const char *name)
{
    char example[COLLECTION_NAME_SIZE];
    remote_staging_name(name, example);
    size_t prefix_len = (size_t)(strrchr(example, '-') + 1 - example);
    return strlen(text) == strlen(example) && memcmp(text, example, prefix_len) == 0 &&
           text[prefix_len + strspn(text + prefix_len, "0123456789abcdef")] == '\0';
}

struct kho *remote_refresh(struct remote *remote)
{
    struct waited_status waited = {.done = false};
    struct kho *client = remote->connection->client;
    /* Update the loop's cached time, from which timers count. */
    uv_run(&remote->connection->loop, UV_RUN_NOWAIT);
    (void)connection_await(remote->connection,
                           kho_map_refresh(client, REFRESH_MS, waited_status_cb, &waited),
                           &waited); /* if the authority is down, the caller's change fails */
    return client;
}

int remote_rename(struct remote *remote, const char *name, const char *to, bool take_over)
{
    struct waited_status waited = {.done = false};
    int rc = kho_collection_rename(remote_refresh(remote), name, to, take_over, 0, waited_status_cb,
                                   &waited);
    return connection_await(remote->connection, rc, &waited);
}

int remote_drop(struct remote *remote, const char *name)
{
    struct waited_status waited = {.done = false};
    int rc = kho_collection_delete(remote_refresh(remote), name, 0, waited_status_cb, &waited);
    rc = connection_await(remote->connection, rc, &waited);
    return rc == KHO_ENOCOLLECTION ? 0 : rc;
}

/* --- Reports ---------------------------------------------------------------------------------- */

int remote_prepare(struct remote *remote, const char *name)
{
    struct kho_collection_info found;
    int rc = remote_find(remote, name, &found);
    if (rc != 0 || found.id != 0)
        return rc;
    remote_refresh(remote);
    rc = connection_create_collection(remote->connection, name);
    return rc == 0 ? remote_find(remote, name, &found) : rc;
}

/* Starts a request and never waits, not even for room in the queue. */
static int submit_detached(struct remote *remote, struct kho_request request)
{
    struct kho_completion earlier;
    while (kho_queue_take(remote->queue, &earlier, 1, 0) == 1) {
        if (earlier.status == KHO_EBUSY)
            kho_queue_cancel(remote->queue, earlier.tag);
        kho_completions_release(&earlier, 1);
    }

    request.tag = ++remote->last_tag;
    int rc = kho_queue_submit(remote->queue, &request);
    return rc < 0 ? rc : 0;
}

int remote_report(struct remote *remote, const char *prefix, const char *collection, char *text,
                  bool wait)
{
    char key[HEALTH_KEY_SIZE];
    const struct kho_item item = reserved_item(health_key(prefix, collection, key), text);
    const struct kho_request request = {.operation = text != NULL ? KHO_OP_PUT : KHO_OP_DEL,
                                        .collection = HEALTH_COLLECTION,
                                        .items = &item,
                                        .count = 1};

    struct kho_completion written = {0};
    int rc = wait ? remote_call(remote, request, &written) : submit_detached(remote, request);
    kho_completions_release(&written, 1);
    free(text);
    return rc;
}

int remote_read_health(struct remote *remote, const char *prefix, const char *name,
                       struct kho_completion *ret_got, struct kho_result *ret_result)
{
    char key[HEALTH_KEY_SIZE];
    const struct kho_item item = reserved_item(health_key(prefix, name, key), NULL);
    const struct kho_request get = {
        .operation = KHO_OP_GET, .collection = HEALTH_COLLECTION, .items = &item, .count = 1};
    int rc = remote_call(remote, get, ret_got);
    *ret_result = rc == 0 ? ret_got->records[0] : (struct kho_result){.value = ""};
    return rc == KHO_ENOTFOUND || rc == KHO_ENOCOLLECTION ? 0 : rc;
}

int remote_read_report(struct remote *remote, const char *prefix, const char *name,
                       struct run_record *ret_record)
{
    struct kho_completion got;
    struct kho_result report;
    int rc = remote_read_health(remote, prefix, name, &got, &report);
    if (!run_record_decode(report.value, report.value_len, ret_record))
        *ret_record = (struct run_record){.point = 0};
    kho_completions_release(&got, 1);
    return rc;
}

int remote_resume_report(struct remote *remote, const char *prefix, const char *name,
                         struct run_record *record)
{
    uint64_t dataset = record->dataset;
    int rc = remote_read_report(remote, prefix, name, record);
    if (!job_report_is_of(record->dataset, dataset))
        *record = run_record_of_new_dataset(dataset);
    record->dataset = dataset;
    return rc;
}

void remote_log_source(struct remote *remote, const char *collection, const uint8_t cluster[16],
                       bool is_restored, const struct ops_observer *observer)
{
    char key[HEALTH_KEY_SIZE];
    const struct kho_item items[] = {
        reserved_item(cluster_key(SOURCE_KEY_PREFIX, cluster, key), NULL),
        reserved_item(RESTORED_KEY, NULL)};
    const struct kho_request get = {.operation = KHO_OP_GET,
                                    .collection = collection,
                                    .items = items,
                                    .count = is_restored ? 2 : 1};
    struct kho_completion got;
    if (memcmp(cluster, remote->cluster, sizeof remote->cluster) == 0)
        return;

    /* The call returns the first key's status, which can hide a failure of the second. */
    int rc = remote_call(remote, get, &got);
    if (is_restored && (rc == 0 || rc == KHO_ENOTFOUND))
        rc = got.records[1].status;
    if (rc != 0 && rc != KHO_ENOTFOUND)
        ops_incomplete(observer,
                       "warning: the audit log may not show that %s has come from another cluster: "
                       "%s; audit searches need that, so repeat 'kho stat %s%s %s%s' until it "
                       "says that no key exists",
                       collection, remote_strerror(remote, rc), shell_dashes(collection),
                       collection, key, is_restored ? " " RESTORED_KEY : "");
    kho_completions_release(&got, 1);
}

int remote_log_absence(struct remote *remote, const char *collection, const char *key,
                       uint64_t since_ms)
{
    /* The actor is the only text that the log keeps of a request. */
    char *actor = ops_format("%llu", (unsigned long long)since_ms);
    const struct kho_item item = reserved_item(key, NULL);
    const struct kho_request stat = {.operation = KHO_OP_STAT,
                                     .collection = collection,
                                     .items = &item,
                                     .count = 1,
                                     .actor = actor};
    struct kho_completion got;
    const int rc = remote_call(remote, stat, &got);
    kho_completions_release(&got, 1);
    free(actor);
    return rc == KHO_ENOTFOUND ? 0 : rc;
}

void remote_declare_lost(struct remote *remote, const uint8_t cluster[16])
{
    char key[HEALTH_KEY_SIZE];
    (void)remote_report(remote, cluster_key(HEALTH_PREFIX_LOST, cluster, key), "",
                        ops_format("%llu", (unsigned long long)wall_clock_ms()), true);
}

uint64_t remote_declared_lost_ms(struct remote *remote, const uint8_t cluster[16])
{
    char key[HEALTH_KEY_SIZE], digits[24] = "";
    struct kho_completion got;
    struct kho_result stored;
    (void)remote_read_health(remote, cluster_key(HEALTH_PREFIX_LOST, cluster, key), "", &got,
                             &stored);
    if (stored.value_len > 0 && stored.value_len < sizeof digits)
        memcpy(digits, stored.value, stored.value_len);
    kho_completions_release(&got, 1);
    return strtoull(digits, NULL, 10);
}

static bool is_waived(struct remote *remote, const char *prefix, const char *name,
                      const struct run_record *record)
{
    char key[HEALTH_KEY_SIZE];
    struct kho_completion got;
    struct kho_result waiver;
    (void)remote_read_health(remote, HEALTH_PREFIX_WAIVER, health_key(prefix, name, key), &got,
                             &waiver);
    bool waived = run_record_is_waived(record, waiver.value, waiver.value_len);
    kho_completions_release(&got, 1);
    return waived;
}

int remote_read_mirrored_ms(struct remote *remote, const char *collection, uint64_t *ret_ms)
{
    struct kho_completion got;
    struct kho_result stored;
    struct mirror_record own;
    uint64_t until_ms = UINT64_MAX;
    int rc = remote_read_health(remote, HEALTH_PREFIX_MIRROR, collection, &got, &stored);
    if (mirror_record_decode(stored.value, stored.value_len, &own) && !own.is_target)
        until_ms = own.copied_until_ms;
    kho_completions_release(&got, 1);

    /* The collection's report is that of only one mirror, which may hide another one. */
    for (size_t i = 0; rc == 0 && i < HEALTH_TARGETS_MAX; i++) {
        struct run_record target;
        rc = remote_read_report(remote, HEALTH_TARGET_MIRROR, health_targets[i], &target);
        if (target.point != 0 &&
            !is_waived(remote, HEALTH_TARGET_MIRROR, health_targets[i], &target))
            until_ms = kho_min(until_ms, target.started_at_ms);
    }

    *ret_ms = until_ms == UINT64_MAX ? 0 : kho_max(until_ms, 1);
    return rc;
}

void remote_report_target(struct remote *remote, const char *prefix, const char *target,
                          struct run_record record)
{
    /* The key after the numbered ones has the report that some target has got no number. */
    const char *const more = health_targets[HEALTH_TARGETS_MAX];
    struct run_record old[HEALTH_TARGETS_MAX];
    snprintf(record.target, sizeof record.target, "%s", target);

    /* The hash identifies the target even if its name was cut. It must fit a signed JSON
     * integer. */
    record.point = XXH3_64bits(target, strlen(target)) >> 1;

    /* Use the target's own number, or else the first unused one. */
    for (size_t i = 0; i < HEALTH_TARGETS_MAX; i++) {
        if (remote_read_report(remote, prefix, health_targets[i], &old[i]) != 0)
            return;
        if (old[i].point != record.point && old[i].point != 0)
            continue;
        /* A failure keeps the last success, or the waiver of an earlier failure would apply. */
        if (record.started_at_ms == 0)
            record.started_at_ms = old[i].started_at_ms;
        (void)remote_report(remote, prefix, health_targets[i], run_record_encode(&record), true);
        return;
    }

    /* All numbers belong to other targets. Only a waived report may be displaced. */
    for (size_t i = 0; i < HEALTH_TARGETS_MAX; i++) {
        if (!is_waived(remote, prefix, health_targets[i], &old[i]))
            continue;

        /* The report of a target without a number is deleted, because this one gets a number. Any
         * other such target writes it again. */
        if (remote_report(remote, prefix, more, NULL, true) == 0)
            (void)remote_report(remote, prefix, health_targets[i], run_record_encode(&record),
                                true);
        return;
    }

    /* No number is left. All targets without one report the same `point` and `started_at_ms`, so
     * that one waiver covers them. */
    record.point = record.started_at_ms = 0;
    record.failed_at_ms = wall_clock_ms();
    (void)remote_report(remote, prefix, more, run_record_encode(&record), true);
}
