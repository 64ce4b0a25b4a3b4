/* mirror_state.c: see mirror_state.h.
 *
 * No clocks are compared between machines. A process that finds another holder watches the state's
 * version for a time that it measures itself.
 *
 * Failure: a holder that was only slow is replaced too. Its next write of the state then fails, and
 * it stops. The records that it has written meanwhile do no harm, because they keep their versions.
 */
#include "client/ops/mirror/mirror_state.h"

#include <errno.h>
#include <signal.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <jansson.h>

#include "client/ops/base/escape.h"
#include "client/ops/base/memory.h"
#include "client/ops/copy/copy.h"

#define STATE_COLLECTION "kho.mirror"
#define STATE_MEMBERS    "{s:i, s:s, s:s, s:s, s:s, s:b, s:I, s:I, s:I, s:I, s:I, s:I}"

enum { STATE_FORMAT = 3, WATCH_MS = 100, HOST_SIZE = 65 };

/* --- The record ------------------------------------------------------------------------------- */

/* Returns the state as JSON text, with `holder` as its holder. The caller frees the text. */
static char *state_encode(const struct mirror_state *state, const char *holder)
{
    char source[2 * sizeof state->source + 1], cursor[2 * sizeof state->cursor + 1];
    hex_encode(state->source, sizeof state->source, source);
    hex_encode(state->cursor.bytes, sizeof state->cursor, cursor);
    json_t *json = abort_if_null(json_pack(
        STATE_MEMBERS, "format", STATE_FORMAT, "holder", holder, "source", source, "staging",
        state->staging, "cursor", cursor, "expiry", state->settings.expiry, "named_id",
        (json_int_t)state->named_id, "copied_until_ms", (json_int_t)state->copied_until_ms,
        "staging_id", (json_int_t)state->staging_id, "staging_since_ms",
        (json_int_t)state->staging_since_ms, "retention_s", (json_int_t)state->settings.retention_s,
        "keep_deletes_s", (json_int_t)state->settings.keep_deletes_s));
    char *text = abort_if_null(json_dumps(json, JSON_COMPACT));
    json_decref(json);
    return text;
}

/* Decodes the state's record, which a node could forge. The mirror drops and fills the staging
 * collection with an admin's rights, so it accepts only a name that it could have generated. */
static int state_decode(const struct kho_result *record, const char *name,
                        struct mirror_state *ret_state)
{
    json_t *json = json_loadb(record->value, record->value_len, 0, NULL);
    const char *holder, *source, *staging, *cursor;
    json_int_t named_id, copied_until_ms, staging_id, staging_since_ms, retention_s, keep_deletes_s;
    struct mirror_state state = {.named_id = 0};
    int format;
    int rc = json_unpack(
        json, STATE_MEMBERS, "format", &format, "holder", &holder, "source", &source, "staging",
        &staging, "cursor", &cursor, "expiry", &state.settings.expiry, "named_id", &named_id,
        "copied_until_ms", &copied_until_ms, "staging_id", &staging_id, "staging_since_ms",
        &staging_since_ms, "retention_s", &retention_s, "keep_deletes_s", &keep_deletes_s);
    bool valid = rc == 0 && format == STATE_FORMAT &&
                 (staging[0] == '\0' || remote_is_staging_name(staging, name, MIRROR_STAGING)) &&
                 hex_decode(source, state.source, sizeof state.source) &&
                 hex_decode(cursor, state.cursor.bytes, sizeof state.cursor);
    if (valid) {
        snprintf(state.holder, sizeof state.holder, "%s", holder);
        snprintf(state.staging, sizeof state.staging, "%s", staging);
        state.named_id = (uint32_t)named_id;
        state.copied_until_ms = (uint64_t)copied_until_ms;
        state.staging_id = (uint32_t)staging_id;
        state.staging_since_ms = (uint64_t)staging_since_ms;
        state.settings.retention_s = (uint32_t)retention_s;
        state.settings.keep_deletes_s = (uint32_t)keep_deletes_s;
        *ret_state = state;
    }
    json_decref(json);
    return valid ? 0 : KHO_EMALFORMED;
}

/* Reads, writes or deletes the state's record. This function sets the key of `item`. */
static int call_on_record(struct mirror_claim *claim, enum kho_operation operation,
                          struct kho_item item, struct kho_completion *ret_completion)
{
    item.key = claim->name;
    item.key_len = strlen(claim->name);
    const struct kho_request request = {
        .operation = (int)operation, .collection = STATE_COLLECTION, .items = &item, .count = 1};
    return remote_call(claim->target, request, ret_completion);
}

static int state_read(struct mirror_claim *claim, struct mirror_state *ret_state,
                      struct kho_version *ret_version)
{
    struct kho_completion read;
    int rc = call_on_record(claim, KHO_OP_GET, (struct kho_item){0}, &read);
    if (rc == 0 && (rc = state_decode(&read.records[0], claim->name, ret_state)) == 0)
        *ret_version = read.records[0].version;
    kho_completions_release(&read, 1);
    if (rc != KHO_ENOTFOUND && rc != KHO_ENOCOLLECTION)
        return rc;
    *ret_state = (struct mirror_state){.named_id = 0};
    *ret_version = (struct kho_version){0};
    return 0;
}

/* Stores `text` as the state (NULL deletes it), if the stored version is still claim->version. */
static int state_write(struct mirror_claim *claim, const char *text)
{
    const struct kho_item item = {.value = text,
                                  .value_len = text != NULL ? strlen(text) : 0,
                                  .condition =
                                      claim->version.counter != 0 ? KHO_IF_VERSION : KHO_IF_ABSENT,
                                  .version = claim->version};
    struct kho_completion written;
    int rc = call_on_record(claim, text != NULL ? KHO_OP_PUT : KHO_OP_DEL, item, &written);
    if (rc == 0)
        claim->version = written.records[0].version;
    kho_completions_release(&written, 1);
    return rc;
}

/* --- The holder ------------------------------------------------------------------------------- */

void mirror_claim_init(struct mirror_claim *claim, struct remote *target, const char *name)
{
    char host[HOST_SIZE] = "?";
    gethostname(host, sizeof host - 1);
    *claim = (struct mirror_claim){.target = target, .name = name};
    snprintf(claim->self, sizeof claim->self, "%s:%d:%08x", host, (int)getpid(),
             (uint32_t)remote_random_id());
}

/* Returns true if the state belongs to another process that may still be running. On the same
 * machine, its pid is checked, so that a restart after a crash does not have to wait. */
static bool has_rival(const struct mirror_claim *claim)
{
    const char *holder = claim->state.holder;
    size_t host_len = strcspn(claim->self, ":") + 1;
    if (holder[0] == '\0' || strcmp(holder, claim->self) == 0)
        return false;
    if (strncmp(holder, claim->self, host_len) != 0)
        return true;
    long pid = strtol(holder + host_len, NULL, 10);
    return pid <= 0 || pid > INT_MAX || kill((pid_t)pid, 0) == 0 || errno != ESRCH;
}

int mirror_claim_load(struct mirror_claim *claim)
{
    /* Between two saves of the state, a running mirror may spend up to two call deadlines. */
    double patience_s = 2.0 * (claim->target->connection->deadline_ms + MIRROR_HEARTBEAT_MS) / 1000;
    int rc = state_read(claim, &claim->state, &claim->version);
    const struct kho_version first = claim->version;
    for (double until_s = copy_now_s() + patience_s; rc == 0 && has_rival(claim);) {
        if (claim->version.counter != first.counter || claim->version.writer != first.writer)
            return -EBUSY;
        if (copy_now_s() >= until_s)
            break;
        if (claim->proceed != NULL && !claim->proceed(claim->arg))
            return KHO_ECANCELED;
        uv_sleep(WATCH_MS);
        rc = state_read(claim, &claim->state, &claim->version);
    }
    return rc;
}

static int create_collection(struct mirror_claim *claim)
{
    struct kho_collection_info found;
    const struct kho_collection_info settings = {.separator = -1};
    int rc = remote_find(claim->target, STATE_COLLECTION, &found);
    if (rc != 0 || found.id != 0)
        return rc;
    rc = remote_create_copy(claim->target, STATE_COLLECTION, &settings);
    if (rc != 0 && rc != KHO_ECOLLECTIONEXISTS)
        return rc;
    return remote_find(claim->target, STATE_COLLECTION, &found);
}

/* Like state_write(), but retries if the stored version has changed only through this process's own
 * earlier write, whose outcome was unknown. Returns -EBUSY if another process changed it. */
static int write_as_holder(struct mirror_claim *claim, const char *text)
{
    int rc = claim->version.counter == 0 ? create_collection(claim) : 0;
    while (rc == 0 && (rc = state_write(claim, text)) == KHO_ECHANGED) {
        struct mirror_state stored;
        struct kho_version version;
        rc = state_read(claim, &stored, &version);
        if (rc == 0 && strcmp(stored.holder, claim->self) != 0) {
            memcpy(claim->state.holder, stored.holder, sizeof stored.holder);
            return -EBUSY;
        }
        if (rc == 0)
            claim->version = version;
    }
    return rc;
}

static int save_with_holder(struct mirror_claim *claim, const char *holder)
{
    char *text = state_encode(&claim->state, holder);
    int rc = write_as_holder(claim, text);
    free(text);
    return rc;
}

int mirror_claim_save(struct mirror_claim *claim)
{
    return save_with_holder(claim, claim->self);
}

int mirror_claim_release(struct mirror_claim *claim)
{
    return save_with_holder(claim, "");
}

int mirror_claim_delete(struct mirror_claim *claim)
{
    return write_as_holder(claim, NULL);
}

bool mirror_state_adopt(struct mirror_state *state, uint32_t named_id)
{
    if (named_id != 0 && named_id == state->staging_id) {
        state->named_id = named_id;
        state->copied_until_ms = kho_feed_cursor_time_ms(&state->cursor);
        state->staging[0] = '\0';
        state->staging_id = 0;
    } else if (named_id == 0) {
        state->copied_until_ms = 0;
    }
    return named_id == 0 || named_id == state->named_id;
}
