/* mirror_state.c: see mirror_state.h.
 *
 * No clocks are compared between machines. A process that finds another holder watches the state's
 * version for a time that it measures itself.
 *
 * Failure: a holder that was only slow is replaced too. Its next write of the state then fails, and
 * it stops. The records that it has written meanwhile do no harm, because they keep their versions.
 */
#include "client/tools/ops/mirror/mirror_state.h"

#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <internal/base/family.h>
#include <jansson.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/copy/copy.h"

#define STATE_MEMBERS "{s:i, s:s, s:s, s:s, s:s, s:b, s:I, s:I, s:I, s:I, s:I, s:I, s:s, s:I}"

enum { STATE_FORMAT = 6, WATCH_MS = 100, HOST_SIZE = 65 };

/* --- The records ------------------------------------------------------------------------------ */

static void lanes_encode(const struct mirror_state *state, json_t *json)
{
    char text[2 * sizeof state->lane_cursors + 1];
    hex_encode((const uint8_t *)state->lane_cursors, state->lane_count * sizeof state->cursor,
               text);
    if (state->lane_count > 0)
        json_object_set_new(json, "lane_cursors", json_string(text));
}

/* The member is optional, so an invalid one is ignored. */
static void lanes_decode(const json_t *json, struct mirror_state *state)
{
    const char *text = json_string_value(json_object_get(json, "lane_cursors"));
    size_t count = text != NULL ? strlen(text) / (2 * sizeof state->cursor) : 0;
    if (count > 0 && count <= LANES_MAX &&
        hex_decode(text, (uint8_t *)state->lane_cursors, count * sizeof state->cursor))
        state->lane_count = (unsigned)count;
}

/* Returns the state as JSON text, with `holder` as its holder. The caller frees the text. */
static char *state_encode(const struct mirror_state *state, const char *holder)
{
    char source[2 * sizeof state->source + 1], cursor[2 * sizeof state->cursor + 1];
    char hold_cursor[sizeof cursor];
    hex_encode(state->hold_cursor.bytes, sizeof state->hold_cursor, hold_cursor);
    hex_encode(state->source, sizeof state->source, source);
    hex_encode(state->cursor.bytes, sizeof state->cursor, cursor);

    json_t *json = abort_if_null(json_pack(
        STATE_MEMBERS, "format", STATE_FORMAT, "holder", holder, "name", state->name, "source",
        source, "cursor", cursor, "erasing", state->erasing, "source_epoch",
        (json_int_t)state->source_epoch, "source_id", (json_int_t)state->source_id, "copy_id",
        (json_int_t)state->copy_id, "copied_until_ms", (json_int_t)state->copied_until_ms,
        "staging_id", (json_int_t)state->staging_id, "hold_id", (json_int_t)state->hold_id,
        "hold_cursor", hold_cursor, "dataset", (json_int_t)state->dataset));

    /* These members are optional, so STATE_MEMBERS does not list them. */
    json_object_set_new(json, "ledgers",
                        json_pack("[I, I, I, I, I, i, I]", (json_int_t)state->applied.identity,
                                  (json_int_t)state->applied.until_ms,
                                  (json_int_t)state->stored.identity,
                                  (json_int_t)state->stored.until_ms, (json_int_t)state->stored_in,
                                  state->deletions_copied, (json_int_t)state->omitting_id));
    lanes_encode(state, json);

    char *text = abort_if_null(json_dumps(json, JSON_COMPACT));
    json_decref(json);
    return text;
}

static uint64_t ledgers_number(const json_t *json, size_t index)
{
    return (uint64_t)json_integer_value(json_array_get(json_object_get(json, "ledgers"), index));
}

static int state_decode(const struct kho_result *record, struct mirror_state *ret_state)
{
    json_t *json = json_loadb(record->value, record->value_len, 0, NULL);
    const char *holder, *name, *source, *cursor, *hold_cursor;
    json_int_t source_epoch, source_id, copy_id, copied_until_ms, staging_id, hold_id, dataset;
    struct mirror_state state = {.copy_id = 0};
    int format;

    int rc = json_unpack(json, STATE_MEMBERS, "format", &format, "holder", &holder, "name", &name,
                         "source", &source, "cursor", &cursor, "erasing", &state.erasing,
                         "source_epoch", &source_epoch, "source_id", &source_id, "copy_id",
                         &copy_id, "copied_until_ms", &copied_until_ms, "staging_id", &staging_id,
                         "hold_id", &hold_id, "hold_cursor", &hold_cursor, "dataset", &dataset);
    bool valid = rc == 0 && format == STATE_FORMAT && collection_name_valid(name, strlen(name)) &&
                 hex_decode(source, state.source, sizeof state.source) &&
                 hex_decode(cursor, state.cursor.bytes, sizeof state.cursor) &&
                 hex_decode(hold_cursor, state.hold_cursor.bytes, sizeof state.hold_cursor);

    if (valid) {
        snprintf(state.holder, sizeof state.holder, "%s", holder);
        snprintf(state.name, sizeof state.name, "%s", name);
        state.source_epoch = (uint64_t)source_epoch;
        state.source_id = (uint32_t)source_id;
        state.dataset = (uint64_t)dataset;
        state.copy_id = (uint32_t)copy_id;
        state.copied_until_ms = (uint64_t)copied_until_ms;
        state.staging_id = (uint32_t)staging_id;
        state.hold_id = (uint32_t)hold_id;
        state.applied = (struct ledger_mark){ledgers_number(json, 0), ledgers_number(json, 1)};
        state.stored = (struct ledger_mark){ledgers_number(json, 2), ledgers_number(json, 3)};
        state.stored_in = ledgers_number(json, 4);
        state.deletions_copied = ledgers_number(json, 5) != 0;
        state.omitting_id = (uint32_t)ledgers_number(json, 6);
        state.predates_marks = json_array_size(json_object_get(json, "ledgers")) < 7;
        lanes_decode(json, &state);
        *ret_state = state;
    }

    json_decref(json);
    return valid ? 0 : KHO_EMALFORMED;
}

/* Reads or writes the data set's record of this name. This function sets the key of `item`. */
static int call_on_record(const struct mirror_claim *claim, const char *record,
                          enum kho_operation operation, struct kho_item item,
                          struct kho_completion *ret_completion)
{
    char key[32];
    item.key = key;
    item.key_len = (size_t)snprintf(key, sizeof key, "%s/%016llx", record,
                                    (unsigned long long)family_line(claim->dataset));
    const struct kho_request request = {
        .operation = (int)operation, .collection = MIRROR_COLLECTION, .items = &item, .count = 1};
    return remote_call(claim->holder->target, request, ret_completion);
}

static bool is_absent(int status)
{
    return status == KHO_ENOTFOUND || status == KHO_ENOCOLLECTION;
}

int mirror_claim_load(struct mirror_claim *claim)
{
    struct kho_completion read;
    int rc = call_on_record(claim, "state", KHO_OP_GET, (struct kho_item){0}, &read);
    if (rc == 0 && (rc = state_decode(&read.records[0], &claim->state)) == 0)
        claim->version = read.records[0].version;
    kho_completions_release(&read, 1);
    if (!is_absent(rc))
        return rc;

    *claim = (struct mirror_claim){.holder = claim->holder, .dataset = claim->dataset};
    return 0;
}

/* Stores `text` as the state, if the stored version is still claim->version. */
static int state_write(struct mirror_claim *claim, const char *text)
{
    const struct kho_item item = {.value = text,
                                  .value_len = strlen(text),
                                  .condition =
                                      claim->version.counter != 0 ? KHO_IF_VERSION : KHO_IF_ABSENT,
                                  .version = claim->version};
    struct kho_completion written;
    int rc = call_on_record(claim, "state", KHO_OP_PUT, item, &written);
    if (rc == 0)
        claim->version = written.records[0].version;
    kho_completions_release(&written, 1);
    return rc;
}

int mirror_store_map(const struct mirror_claim *claim, const void *bytes, size_t len)
{
    struct kho_completion written;
    int rc = call_on_record(claim, "map", KHO_OP_PUT,
                            (struct kho_item){.value = bytes, .value_len = len}, &written);
    kho_completions_release(&written, 1);
    return rc;
}

int mirror_load_map(const struct mirror_claim *claim, struct policy_source *ret_source)
{
    struct kho_completion read;
    int rc = call_on_record(claim, "map", KHO_OP_GET, (struct kho_item){0}, &read);
    *ret_source = (struct policy_source){.len = rc == 0 ? read.records[0].value_len : 0};
    ret_source->bytes = ops_copy(rc == 0 ? read.records[0].value : NULL, ret_source->len);
    kho_completions_release(&read, 1);
    return is_absent(rc) ? 0 : rc;
}

/* --- The holder ------------------------------------------------------------------------------- */

void mirror_holder_init(struct mirror_holder *holder, struct remote *target)
{
    char host[HOST_SIZE] = "?";
    gethostname(host, sizeof host - 1);
    *holder = (struct mirror_holder){.target = target};
    snprintf(holder->self, sizeof holder->self, "%s:%d:%08x", host, (int)getpid(),
             (uint32_t)remote_random_id());
}

/* Returns true if the state belongs to another process that may still be running. On the same
 * machine, its pid is checked, so that a restart after a crash does not have to wait. */
static bool has_competitor(const struct mirror_claim *claim)
{
    const char *holder = claim->state.holder, *self = claim->holder->self;
    size_t host_len = strcspn(self, ":") + 1;
    if (holder[0] == '\0' || strcmp(holder, self) == 0 ||
        strcmp(holder, claim->holder->silent) == 0)
        return false;

    if (strncmp(holder, self, host_len) != 0)
        return true;
    long pid = strtol(holder + host_len, NULL, 10);
    return pid <= 0 || pid > INT_MAX || kill((pid_t)pid, 0) == 0 || errno != ESRCH;
}

int mirror_claim_await(struct mirror_claim *claim)
{
    struct mirror_holder *holder = claim->holder;
    /* Between two saves of the state, a running mirror may spend up to two call deadlines. */
    double patience_s =
        2.0 * (holder->target->connection->deadline_ms + MIRROR_HEARTBEAT_MS) / 1000;
    const struct kho_version first = claim->version;
    int rc = 0;

    for (double until_s = copy_now_s() + patience_s; rc == 0 && has_competitor(claim);) {
        /* Only a running process renews the state. One that stays silent no longer counts as a
         * competitor, for any state. */
        if (claim->version.counter != first.counter || claim->version.writer != first.writer)
            return -EBUSY;
        if (copy_now_s() >= until_s)
            memcpy(holder->silent, claim->state.holder, sizeof holder->silent);
        if (holder->proceed != NULL && !holder->proceed(holder->arg))
            return KHO_ECANCELED;

        uv_sleep(WATCH_MS);
        rc = mirror_claim_load(claim);
    }
    return rc;
}

/* Like state_write(), but retries if the stored version has changed only through this process's own
 * earlier write, whose outcome was unknown. Returns -EBUSY if another process changed it. */
static int save_with_holder(struct mirror_claim *claim, const char *holder)
{
    char *text = state_encode(&claim->state, holder);

    /* Without a stored state, its collection may not exist either. */
    int rc =
        claim->version.counter == 0 ? remote_prepare(claim->holder->target, MIRROR_COLLECTION) : 0;
    while (rc == 0 && (rc = state_write(claim, text)) == KHO_ECHANGED) {
        struct mirror_claim stored = *claim;
        rc = mirror_claim_load(&stored);
        if (rc == 0 && strcmp(stored.state.holder, claim->holder->self) != 0) {
            /* mirror_claim_fail() names this holder in its message. */
            memcpy(claim->state.holder, stored.state.holder, sizeof stored.state.holder);
            rc = -EBUSY;
        }
        if (rc == 0)
            claim->version = stored.version;
    }

    free(text);
    return rc;
}

int mirror_claim_save(struct mirror_claim *claim)
{
    return save_with_holder(claim, claim->holder->self);
}

int mirror_claim_release(struct mirror_claim *claim)
{
    return save_with_holder(claim, "");
}

int mirror_claim_fail(const struct mirror_claim *claim, int status, struct ops_error *error)
{
    const char *holder = claim->state.holder;
    struct key_text escaped;
    if (status == KHO_EMALFORMED)
        return ops_fail(error, status,
                        "a state in the target's " MIRROR_COLLECTION
                        " has another format version, or is forged");
    if (status != -EBUSY)
        return ops_fail(error, status, "in the target cluster: %s",
                        remote_strerror(claim->holder->target, status));
    if (holder[0] == '\0')
        return ops_fail(error, status, "another process has taken over or promoted the copy");
    return ops_fail(error, status, "another mirror is running (%.96s); stop it first",
                    bytes_escape(holder, strlen(holder), &escaped));
}

/* --- The copies ------------------------------------------------------------------------------- */

struct kho_collection_info mirror_settings(const struct kho_collection_info *source,
                                           const struct kho_collection_info *copy)
{
    struct kho_collection_info settings = *source;
    settings.name = copy->name;
    settings.state = copy->state;
    settings.replicas = copy->replicas;
    settings.separator = copy->separator;
    settings.objects = copy->objects;
    return settings;
}

const char *mirror_staging_name(uint64_t dataset, char ret_name[COLLECTION_NAME_SIZE])
{
    snprintf(ret_name, COLLECTION_NAME_SIZE, MIRROR_COLLECTION ".%016llx",
             (unsigned long long)family_line(dataset));
    return ret_name;
}

void mirror_state_date(struct mirror_state *state)
{
    state->copied_until_ms = kho_min(kho_feed_cursor_time_ms(&state->cursor), wall_clock_ms());
}

void mirror_state_adopt(struct mirror_state *state, uint32_t current_id)
{
    if (current_id != state->staging_id)
        return;
    state->copy_id = current_id;
    mirror_state_date(state);
    state->staging_id = 0;
}
