/* restore_print.c: see restore_print.h. */
#include "client/tools/cli/backup/restore_print.h"

#include <inttypes.h>

#include <internal/base/clock.h>

#include "client/tools/cli/output/print.h"
#include "client/tools/cli/security/plan_print.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/time_text.h"

/* An action's stable name, its explanation, and the status that it causes. */
struct wording {
    const char *name, *text;
    int status;
};

static const struct wording item_wordings[] = {
    [RESTORE_COPY] = {"copy", "", 0},
    [RESTORE_FINISHED] = {"finished", "an earlier run has copied it", 0},
    [RESTORE_EMPTY] = {"empty", "it had not been backed up, and is created without records", 0},
    [RESTORE_EXISTS] = {"exists", "the cluster has it, and keeps it as it is", 0},
    [RESTORE_INACTIVE] = {"inactive",
                          "the cluster has only a mirror's copy or a fenced collection, which may "
                          "be outdated; promote or unfence it, and if the backup is newer, then "
                          "name it and add --take-over",
                          OPS_EUNHEALTHY},
    [RESTORE_DROPPED] = {"dropped", "the newest policy no longer has it; name it to restore it", 0},
    [RESTORE_OMITTED] = {"dropped",
                         "the backup has it, but this cluster has dropped it; name it to restore "
                         "it, or undrop it",
                         OPS_EUNHEALTHY},
    [RESTORE_ERASED] = {"erased",
                        "the hold has records that this cluster has erased; if its case is still "
                        "open, add the hold again, or restore it in a new cluster",
                        OPS_EUNHEALTHY},
    [RESTORE_RESERVED] = {"reserved", "kho maintains it; to get a copy, name it and add --as", 0},
    [RESTORE_LEDGER] = {"ledger", "the erasures of a collection that has no backup are kept", 0},
    [RESTORE_MISSING] =
        {"missing",
         "it had not been backed up; --accept-empty creates a collection without records",
         OPS_EUNHEALTHY},
    [RESTORE_UNUSED] = {"unused", "it was a copy without grants or a backup, and is left out", 0},
    [RESTORE_SUCCESSOR] = {"missing",
                           "it had replaced another collection, and had not been backed up since; "
                           "to get the records of the replaced one, name it",
                           OPS_EUNHEALTHY},
    [RESTORE_STRANDED] = {"taken",
                          "an unrelated collection has had its name or that of its original, and "
                          "may be about the same "
                          "people; name the collection, which brings its holds, to see the choices",
                          OPS_EUNHEALTHY},
    [RESTORE_TAKEN] = {
        "taken", "its name belongs to another collection; name it, and add --take-over or --as",
        OPS_EUNHEALTHY}};

static const struct wording key_wordings[] = {
    [KEY_ADD] = {"add", "the collection has no such record", 0},
    [KEY_OVERWRITE] = {"overwrite", "", 0},
    [KEY_SAME] = {"same", "the collection has the value of the backup", 0},
    [KEY_KEPT] = {"kept", "the backup lacks this record of the group, and it stays", 0},
    [KEY_ABSENT] = {"absent", "the backup has no such record", KHO_ENOTFOUND},
    [KEY_ERASED] = {"erased", "its record was erased; if that was a mistake, add --reinstate",
                    KHO_ENOTFOUND},
    [KEY_EXPIRED] = {"expired", "its retention or expiry time has passed", KHO_ENOTFOUND},
    [KEY_CHANGED] = {"changed", "it was written meanwhile; run the command again", KHO_ECHANGED}};

static const char *plan_time(uint64_t at_ms, struct time_text *text)
{
    return time_with_age(at_ms, wall_clock_ms(), text);
}

/* The backups cannot tell which key was stolen, because a thief can revoke keys too. */
static const char *stolen_key_warning(const struct restore_plan *plan)
{
    if (plan->has_new_revocation)
        return "This cluster trusts the robbed cluster's CA, and has a new revocation.\n"
               "Check that 'kho cluster map' lists every stolen key as revoked.";
    return "This cluster trusts the robbed cluster's CA, so THE STOLEN KEY WORKS HERE until it is "
           "revoked here.\n"
           "Run this now, with your CA's directory and the key's role and name:\n"
           "    kho cert revoke pki/issued/ROLE.NAME.*.pem";
}

static void print_item(FILE *out, const struct restore_plan *plan, const struct restore_item *item)
{
    const struct point *point = &item->chain.point;
    struct small_text text;
    struct time_text time;
    fprintf(out, "%-8s %s: %s", item_wordings[item->action].name, item->name,
            item_wordings[item->action].text);

    /* With `before_ms`, the states from that time on are left out, so the last point may be applied
     * only in part. */
    if (item->action == RESTORE_COPY)
        fprintf(out, "%spoint %u of %s, from %s", item->chain.before_ms != 0 ? "up to " : "",
                point->number, point->collection, plan_time(point->started_ms, &time));
    fputc('\n', out);

    if (item->replaced[0] != '\0')
        fprintf(out, "         The present collection moves to the trash, with all later writes.\n"
                     "         The name keeps its grants and settings.\n");

    /* The remaining notes concern the settings and grants of an ordinary collection that the
     * restore creates. */
    if (!restore_creates(item) || item->settings.kind != KHO_COLLECTION_ORDINARY)
        return;
    if (item->settings.locked_for_s != 0)
        fprintf(out, "         Its records stay locked until %s after their first write.\n",
                period_text((uint32_t)item->settings.locked_for_s, &text));
    if (item->settings.retention_s != 0)
        fprintf(out,
                "         After the restore, the repair daemon deletes its records that are older "
                "than %s.\n",
                period_text(item->settings.retention_s, &text));
    if (item->settings.expiry)
        fprintf(out, "         After the restore, the repair daemon deletes its records whose "
                     "expiry time has passed.\n");
    if (item->replaced[0] == '\0' && plan->options->without_rules)
        fprintf(out, "         It gets none of the grants in the backup.\n");
}

static void print_key(FILE *out, const struct restored_key *key)
{
    struct key_text name;
    struct time_text live, saved;
    fprintf(out, "%-9s %s: %s", key_wordings[key->action].name,
            key_escape(key->saved.key, key->saved.key_len, &name), key_wordings[key->action].text);
    if (key->action == KEY_OVERWRITE)
        fprintf(out, "%" PRIu64 " bytes from %s replace %" PRIu64 " bytes from %s", key->saved_size,
                plan_time(object_version_ms(key->saved.version), &saved), key->live_size,
                plan_time(object_version_ms(key->live_version), &live));
    if (restore_key_is_reinstated(key))
        fputs("; this reverses its erasure", out);
    fputc('\n', out);
}

static json_t *later_revocations_json(const struct restore_plan *plan)
{
    json_t *list = abort_if_null(json_array());
    for (size_t i = 0; i < plan->later.revocation_count; i++) {
        char fingerprint[2 * KHO_FINGERPRINT_SIZE + 1];
        hex_encode(plan->later.revocations[i].fingerprint, KHO_FINGERPRINT_SIZE, fingerprint);
        json_array_append_new(list, json_string(fingerprint));
    }
    return list;
}

/* Returns true if the restore follows a theft, and the target trusts the robbed cluster's CA. A
 * saved map has a signer only if that CA has verified it, even if the map was then refused. */
static bool trusts_robbed_ca(const struct restore_plan *plan)
{
    for (size_t i = 0; restore_distrusts(plan) && i < plan->inventory.source_count; i++)
        if (plan->inventory.sources[i].signer.name[0] != '\0')
            return true;
    return false;
}

static void print_distrust(FILE *out, const struct restore_plan *plan)
{
    struct small_text kept, ignored;
    struct time_text date;
    json_t *revoked = later_revocations_json(plan);
    if (plan->options->trust_until_ms != 0)
        fprintf(out, "The restore ignores %zu point%s that had not ended before %s.\n",
                plan->inventory.later.count, plural(plan->inventory.later.count),
                plan_time(plan->options->trust_until_ms, &date));

    for (size_t i = 0; i < json_array_size(revoked); i++)
        fprintf(out,
                "The key %.16s was revoked later, but not in this cluster. If that was genuine, "
                "revoke it again.\n",
                json_string_value(json_array_get(revoked, i)));
    json_decref(revoked);

    for (size_t i = 0; i < plan->item_count; i++) {
        const struct restore_item *item = &plan->items[i];

        /* Only an item whose later erasures are distrusted has a trusted point. */
        if (item->trusted != NULL)
            fprintf(out,
                    "%s keeps the erasures of %s keys and groups, and ignores %s later one%s.\n"
                    "Repeat every genuine erasure since %s, and then run 'kho collection reopen "
                    "%s%s'.\n",
                    item->name, human_count(item->ledger.count, &kept),
                    human_count(item->later_erasures, &ignored), plural(item->later_erasures),
                    plan->trusted_ms != 0 ? plan_time(plan->trusted_ms, &date)
                                          : "the collection was created",
                    shell_dashes(item->name), item->name);
    }
}

static void print_undated(FILE *out, const struct restore_item *item)
{
    enum { SHOWN_MAX = 20 };
    const struct undated_keys *undated = &item->undated;
    struct key_text text;
    for (size_t i = 0; i < kho_min(undated->count, SHOWN_MAX); i++)
        fprintf(out, "undated   %s in %s: a write that is dated just after that time is left out\n",
                key_escape(undated->items[i].key, undated->items[i].key_len, &text), item->name);
    if (undated->count > SHOWN_MAX)
        fprintf(out, "undated   %zu more key%s in %s, which --json lists\n",
                undated->count - SHOWN_MAX, plural(undated->count - SHOWN_MAX), item->name);
}

void restore_print_plan(FILE *out, const struct restore_plan *plan, const struct restore_keys *keys)
{
    const struct policy_source *source = plan->inventory.signed_by;
    struct small_text count;
    struct time_text date;

    /* The restore of one collection shows the policy only if it brings new rules, such as
     * grants. */
    bool shows_policy = plan->adopts_rules || plan->options->collection == NULL;
    if (plan->options->at_ms != 0)
        fprintf(out,
                "Each key gets its last saved state that is dated before %s.\n"
                "This is not a snapshot across keys: a state that was replaced between two points "
                "is not saved.\n",
                plan_time(plan->options->at_ms, &date));
    if (plan->options->at_ms != 0 && !plan->options->reinstate)
        fputs("Erased records stay erased, even if their erasure came after that time.\n", out);

    if (shows_policy && source != NULL)
        fprintf(out, "The admin %s signed the backup's newest policy on %s.\n", source->signer.name,
                plan_time(source->signed_ms, &date));

    /* A directory can have the backups of several clusters, with one head each. Head 0 is the
     * target cluster. */
    for (size_t h = 1; shows_policy && source != NULL && h < plan->inventory.head_count; h++) {
        const struct policy_source *earlier = plan->inventory.heads[h].source;
        if (earlier != source)
            fprintf(out, "The admin %s signed the last policy of an earlier cluster on %s.\n",
                    earlier->signer.name, plan_time(earlier->signed_ms, &date));
    }
    if (shows_policy)
        plan_print(out, &plan->policy);

    for (size_t i = 0; keys->count == 0 && i < plan->item_count; i++)
        print_item(out, plan, &plan->items[i]);
    for (size_t i = 0; i < keys->count; i++)
        print_key(out, &keys->keys[i]);
    for (size_t i = 0; i < plan->item_count; i++)
        print_undated(out, &plan->items[i]);

    if (restore_distrusts(plan))
        print_distrust(out, plan);
    if (trusts_robbed_ca(plan))
        fprintf(out, "%s\n", stolen_key_warning(plan));

    for (const struct restore_item *item = plan->items; item < plan->items + plan->item_count;
         item++) {
        if (item->at_stake > 0)
            fprintf(
                out,
                "Erasures cover %s record%s in %s, its relatives or its latest backup, but have "
                "not deleted them.\n"
                "This or a later restore or undrop would erase those records permanently.\n"
                "The erasures ran on another cluster, or somebody has tampered with the ledger.\n"
                "To keep the records, use --distrust-erasures-after.\n",
                human_count(item->at_stake, &count), plural(item->at_stake),
                restore_asked_name(plan, item));
    }
}

void restore_print_result(const struct restore_plan *plan, const struct restore_keys *keys)
{
    struct small_text records, erased;
    size_t written = 0, kept = 0;
    for (size_t i = 0; i < keys->count; i++) {
        /* Only KEY_ADD and KEY_OVERWRITE write a record. */
        written += keys->keys[i].action <= KEY_OVERWRITE;
        kept += keys->keys[i].action == KEY_KEPT;
    }
    if (keys->count > 0)
        printf("restored %zu record%s\n", written, plural(written));
    if (kept > 0)
        printf("kept %zu record%s that the backup lacks\n", kept, plural(kept));

    for (size_t i = 0; i < plan->item_count; i++) {
        const struct restore_item *item = &plan->items[i];
        if (item->action == RESTORE_COPY)
            printf("restored %s: %s change%s applied, %s erased record%s left out\n", item->name,
                   human_count(item->records, &records), plural(item->records),
                   human_count(item->erased, &erased), plural(item->erased));
        if (item->replaced[0] != '\0')
            printf("the previous collection is in the trash, as %s\n", item->replaced);
    }
}

static json_t *undated_json(const struct undated_keys *undated)
{
    json_t *list = abort_if_null(json_array());
    for (size_t i = 0; i < undated->count; i++)
        json_array_append_new(list, text_json(undated->items[i].key, undated->items[i].key_len));
    return list;
}

json_t *restore_json(const struct restore_plan *plan, const struct restore_keys *keys)
{
    const struct policy_source *source = plan->inventory.signed_by;
    json_t *items = json_array(), *records = json_array();
    for (size_t i = 0; i < plan->item_count; i++) {
        const struct restore_item *item = &plan->items[i];
        json_array_append_new(
            items, json_pack("{s:s, s:s, s:s?, s:I, s:I, s:I, s:I, s:I, s:I}", "collection",
                             item->name, "action", item_wordings[item->action].name, "replaced",
                             item->replaced[0] != '\0' ? item->replaced : NULL, "point",
                             (json_int_t)item->chain.point.number, "started_at_ms",
                             (json_int_t)item->chain.point.started_ms, "records",
                             (json_int_t)item->records, "erased", (json_int_t)item->erased,
                             "records_at_stake", (json_int_t)item->at_stake, "unsaved_since_ms",
                             (json_int_t)item->unsaved_since_ms));
        if (plan->options->at_ms != 0)
            json_object_set_new(json_array_get(items, i), "undated", undated_json(&item->undated));
        if (item->trusted != NULL)
            json_object_set_new(json_array_get(items, i), "later_erasures",
                                json_integer((json_int_t)item->later_erasures));
    }

    for (size_t i = 0; i < keys->count; i++) {
        const struct restored_key *key = &keys->keys[i];
        json_array_append_new(records, json_pack("{s:o, s:s, s:b}", "key",
                                                 text_json(key->saved.key, key->saved.key_len),
                                                 "action", key_wordings[key->action].name,
                                                 "reinstated", restore_key_is_reinstated(key)));
    }

    json_t *json = json_pack(
        "{s:s?, s:o, s:o, s:o, s:o}", "signer", source != NULL ? source->signer.name : NULL,
        "signed_at_ms", source != NULL ? json_integer((json_int_t)source->signed_ms) : json_null(),
        "policy", plan_json(&plan->policy), "collections", items, "keys", records);

    struct small_text time;
    if (plan->options->at_ms != 0)
        json_object_set_new(json, "at", json_string(zoned_time(plan->options->at_ms, &time)));
    if (restore_distrusts(plan))
        json_object_update_new(json, json_pack("{s:I, s:I, s:o}", "repeat_erasures_since_ms",
                                               (json_int_t)plan->trusted_ms, "later_points",
                                               (json_int_t)plan->inventory.later.count,
                                               "later_revocations", later_revocations_json(plan)));
    if (trusts_robbed_ca(plan))
        json_object_set_new(json, "stolen_key_warning", json_string(stolen_key_warning(plan)));
    return json;
}

static int report_gap(const struct restore_plan *plan, const struct wording *wording,
                      const char *name, int code)
{
    if (wording->status == 0)
        return code;

    const char *verb = plan->options->plan_only ? "would not be" : "was not";
    return more_serious_exit_code(
        code, report_error(wording->status, "%s %s restored: %s", name, verb, wording->text));
}

static int report_undated(const struct restore_item *item, int code)
{
    const struct undated_keys *undated = &item->undated;
    struct small_text time;
    if (undated->count == 0)
        return code;

    /* The advised time has whole seconds, so it is rounded up. */
    return more_serious_exit_code(
        code, report_error(
                  OPS_EUNHEALTHY,
                  "%s has %zu undated key%s, whose write may be from before --at if "
                  "a node was overloaded or had just restarted; to get such a write, restore its "
                  "key with --at '%s'",
                  item->name, undated->count, plural(undated->count),
                  zoned_time((undated->until_ms + 999) / 1000 * 1000, &time)));
}

int restore_report_gaps(const struct restore_plan *plan, const struct restore_keys *keys)
{
    struct key_text text;
    int code = EXIT_OK;
    for (size_t i = 0; i < plan->item_count; i++) {
        const struct restore_item *item = &plan->items[i];
        code = report_gap(plan, &item_wordings[item->action], item->name, code);
        code = report_undated(item, code);
    }

    bool has_absent = false, has_erased = false;
    for (size_t i = 0; i < keys->count; i++) {
        const struct restored_key *key = &keys->keys[i];
        has_absent |= key->action == KEY_ABSENT;
        has_erased |= key->action == KEY_ABSENT && key->was_erased;
        code = report_gap(plan, &key_wordings[key->action],
                          key_escape(key->saved.key, key->saved.key_len, &text), code);
    }

    if (has_erased)
        report_message("to reverse an erasure that was a mistake, choose a state before it with "
                       "--at or --point, and add --reinstate");
    if (has_absent && !keys->groups && plan->items[0].settings.separator >= 0)
        report_message("to restore all records of a group, add --group");
    return code;
}
