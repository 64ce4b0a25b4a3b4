/* harm.c: see harm.h. A dry run of expiry counts the records that the new settings would delete. */
#include "client/tools/ops/policy/harm.h"

#include <stdio.h>

#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/repair/expiry_lanes.h"

struct preview {
    struct expiry_lanes expiry;
    const struct ops_observer *observer;
};

static void preview_progress(struct expiry *expiry)
{
    const struct preview *preview = expiry->owner;
    const struct ops_progress progress = {
        .what = "check", .records = expiry->result.records, .bytes = expiry->result.bytes};
    ops_progress(preview->observer, expiry->idle ? NULL : &progress);
}

static bool harm_of_expiry(struct connection *connection, const char *name,
                           const struct kho_collection_info *assumed,
                           const struct ops_observer *observer, char ret_text[HARM_TEXT_SIZE])
{
    struct preview preview = {.expiry.sum = {.only = name,
                                             .bytes_per_second = KHO_RATE_UNLIMITED,
                                             .dry_run = true,
                                             .assumed = assumed,
                                             .report = preview_progress,
                                             .owner = &preview},
                              .observer = observer};
    const struct expiry_result *result = &preview.expiry.sum.result;
    struct small_text period, expired, records;
    char cause[80] = "the records' own expiry times";

    int rc = expiry_lanes_run(&preview.expiry, connection);
    rc = rc != 0 ? rc : result->status;

    if (assumed->retention_s != 0)
        snprintf(cause, sizeof cause, "a retention of %s",
                 period_words(assumed->retention_s, &period));

    /* If the records cannot be counted, the change is assumed to be harmful. */
    if (rc != 0)
        snprintf(ret_text, HARM_TEXT_SIZE,
                 "%s may permanently delete records of '%s', which cannot be counted now (%s)",
                 cause, name, status_code_name(rc));
    else
        snprintf(ret_text, HARM_TEXT_SIZE,
                 "%s would permanently delete %s of the %s records of '%s' within an hour", cause,
                 human_count(result->expired, &expired), human_count(result->records, &records),
                 name);
    return rc != 0 || result->expired > 0;
}

static bool harm_of_quota(struct connection *connection, const char *name, uint64_t quota_bytes,
                          char ret_text[HARM_TEXT_SIZE])
{
    struct collection_size size = collection_measure(connection, name);
    struct small_text quota, used;
    snprintf(ret_text, HARM_TEXT_SIZE,
             "'%s' already holds %s, so a quota of %s would refuse every put", name,
             human_bytes(size.bytes, &used), human_bytes(quota_bytes, &quota));
    return size.bytes >= quota_bytes;
}

/* Returns true if the limit `wanted` is stricter than `current`. In both, 0 means no limit. */
static bool is_stricter(uint64_t wanted, uint64_t current)
{
    return wanted != 0 && (current == 0 || wanted < current);
}

bool harm_of_settings(struct connection *connection, const char *name,
                      const struct kho_collection_info *settings, unsigned which,
                      const struct ops_observer *observer, char ret_text[HARM_TEXT_SIZE])
{
    const struct kho_collection_info *current = connection_collection(connection, name);
    if (current == NULL)
        return false;

    /* Only the rules that become stricter count. The others already apply. */
    struct kho_collection_info added = {.state = KHO_COLLECTION_LIVE,
                                        .locked_for_s = current->locked_for_s};
    if ((which & KHO_SET_RETENTION) != 0 &&
        is_stricter(settings->retention_s, current->retention_s))
        added.retention_s = settings->retention_s;
    if ((which & KHO_SET_QUOTA) != 0 && is_stricter(settings->quota_bytes, current->quota_bytes))
        added.quota_bytes = settings->quota_bytes;
    added.expiry = (which & KHO_SET_EXPIRY) != 0 && settings->expiry && !current->expiry;

    if ((added.retention_s != 0 || added.expiry) &&
        harm_of_expiry(connection, name, &added, observer, ret_text))
        return true;
    return added.quota_bytes != 0 && harm_of_quota(connection, name, added.quota_bytes, ret_text);
}
