/* receipt_report.c: describes receipts as text and as JSON (receipt_report.h). Keys identify
 * people, so they appear only on request. */
#include "client/tools/cli/erasure/receipt_report.h"

#include <errno.h>
#include <string.h>

#include "client/tools/cli/output/print.h"
#include "client/tools/ops/cluster/local_dir.h"

/* Formats a time with the suffix "UTC", because a receipt may be read in another time zone. */
static const char *receipt_time(uint64_t time_ms, struct small_text *text)
{
    return utc_time(time_ms, "%Y-%m-%d %H:%M:%S UTC", text);
}

static const char *const wait_names[] = {
    [KHO_WAIT_NOTHING] = "nothing",         [KHO_WAIT_RECOMPACTION] = "recompaction",
    [KHO_WAIT_STATEMENT] = "statement",     [KHO_WAIT_DELETION] = "deletion",
    [KHO_WAIT_UNREACHABLE] = "unreachable", [KHO_WAIT_LOST_DIRECTORY] = "lost_directory"};

const char *receipt_ca(const struct args *args)
{
    const char *ca = args_text(args, args_flag(args, "ca") ? "ca" : "certs");
    if (ca == NULL)
        ca = local_certs(args_flag(args, "dir") ? args_text(args, "dir") : LOCAL_DIR);
    if (ca == NULL)
        report_message("a receipt is verified with the certificate of the cluster's CA; give it "
                       "with --ca FILE, or use --certs DIR");
    return ca;
}

static const char *state_name(const struct kho_receipt *receipt)
{
    return receipt->state == KHO_RECEIPT_COMPLETE ? "complete" : "open";
}

static size_t count_superseded(const struct kho_receipt *receipt)
{
    size_t count = 0;
    for (size_t i = 0; i < receipt->key_count; i++)
        count += receipt->keys[i].superseded != 0;
    return count;
}

/* Returns the time of the latest statement that a node has signed for the receipt, or 0. */
static uint64_t receipt_signed_ms(const struct kho_receipt *receipt)
{
    uint64_t latest_ms = 0;
    for (size_t i = 0; i < receipt->node_count; i++)
        if (receipt->nodes[i].time_ms > latest_ms)
            latest_ms = receipt->nodes[i].time_ms;
    return latest_ms;
}

/* --- Text ------------------------------------------------------------------------------------- */

static void print_wait(const struct kho_receipt_node *node)
{
    struct small_text time;
    char id[33];
    switch (node->wait) {
    case KHO_WAIT_NOTHING:
        break;
    case KHO_WAIT_RECOMPACTION:
        /* The recompaction had not started if it was due after the node's latest statement. */
        if (node->due_ms > node->time_ms)
            printf("  waiting for node %s: its recompaction is due at %s\n", node->name,
                   receipt_time(node->due_ms, &time));
        else
            print_wrapped(
                stdout, 0, 4,
                "  waiting for node %s: its recompaction has not finished; if that lasts, look "
                "for the cause in 'kho status' and in the node's log",
                node->name);
        break;
    case KHO_WAIT_STATEMENT:
        print_wrapped(stdout, 0, 4, "  waiting for node %s: a statement is missing; %s", node->name,
                      node->cause == KHO_EDENIED ? "check online with the right 'erase'"
                      : node->cause == -EBUSY ? "a restore or a mirror's copy must end first, or "
                                                "its incomplete collection must be dropped"
                      : node->cause != 0      ? kho_strerror(node->cause)
                                              : "run 'kho receipt advance'");
        break;
    case KHO_WAIT_DELETION:
        print_wrapped(stdout, 0, 4,
                      "  waiting for node %s: it lacks the deletion; run 'kho repair', or wait for "
                      "the repair daemon",
                      node->name);
        break;
    case KHO_WAIT_UNREACHABLE:
        printf("  waiting for node %s: it is unreachable\n", node->name);
        break;
    case KHO_WAIT_LOST_DIRECTORY:
        hex_encode(node->incarnation, sizeof node->incarnation, id);
        print_wrapped(stdout, 0, 4,
                      "  waiting for the lost data directory of node %s: destroy it, and have an "
                      "admin run 'kho node destroyed %s'",
                      node->name, id);
        break;
    }
}

static void print_subject(const struct kho_receipt *receipt)
{
    struct small_text count, time;
    size_t superseded = count_superseded(receipt);

    /* The receipt for the removal of a node names no collection. */
    if (receipt->collection[0] == '\0') {
        printf("  erases:   only the data directory of the drained node %s\n",
               receipt->node_count > 0 ? receipt->nodes[0].name : "");
        return;
    }

    printf("  erases:   %s key%s", human_count(receipt->key_count, &count),
           plural(receipt->key_count));
    if (receipt->group_count > 0)
        printf(" of %zu %s%s", receipt->group_count, receipt->objects ? "object" : "group",
               plural(receipt->group_count));
    if (receipt->parts > 1)
        printf(" (part %u of %u)", receipt->part + 1u, receipt->parts);
    if (receipt->current_name[0] != '\0')
        printf(" in '%s'", receipt->current_name);
    else
        printf(" in the dropped collection with the id %u", receipt->collection_id);

    /* `current_name` is from the receipt's signed map, but nobody has checked the name that the
     * requester gave. */
    if (strcmp(receipt->current_name, receipt->collection) != 0)
        printf("\n  claimed:  that it was named '%s'; this cannot be verified",
               receipt->collection);

    printf("\n  covers:   what was written before %s\n", receipt_time(receipt->before_ms, &time));
    if (receipt->copy_count > 0)
        printf("  also:     %zu cop%s of the collection, in the trash or under another name\n",
               receipt->copy_count, receipt->copy_count == 1 ? "y" : "ies");
    puts("  excludes: legal holds, other clusters, and backup files");
    if (superseded > 0)
        printf("  kept:     a newer record of %zu key%s\n", superseded, plural(superseded));
}

static void print_receipt(const char *path, const struct kho_receipt *receipt, bool show_keys)
{
    struct small_text time;
    struct key_text key;
    char cluster[33];
    hex_encode(receipt->cluster, sizeof receipt->cluster, cluster);
    printf("%s: %s\n", path, state_name(receipt));
    print_subject(receipt);
    printf("  cluster:  %s, epoch %llu, signed by %s\n", cluster,
           (unsigned long long)receipt->epoch, receipt->signer);
    if (receipt_signed_ms(receipt) != 0)
        printf("  as of:    %s\n", receipt_time(receipt_signed_ms(receipt), &time));

    for (size_t i = 0; show_keys && i < receipt->group_count; i++)
        printf(receipt->objects ? "  object:   %s\n" : "  group:    %s\n",
               key_escape(receipt->groups[i].key, receipt->groups[i].key_len, &key));

    /* The keys in the collection's copies follow its own keys in the same array. */
    for (size_t i = 0; show_keys && i < receipt->key_count + receipt->copy_key_count; i++)
        printf("  key:      %s%s%s\n",
               key_escape(receipt->keys[i].key, receipt->keys[i].key_len, &key),
               receipt->keys[i].copy != 0 ? " (in a copy)" : "",
               receipt->keys[i].superseded ? " (a newer record was kept)" : "");

    for (size_t i = 0; i < receipt->node_count; i++)
        print_wait(&receipt->nodes[i]);
}

/* --- JSON ------------------------------------------------------------------------------------- */

static json_t *id_json(const uint8_t id[16])
{
    char text[33];
    hex_encode(id, 16, text);
    return json_string(text);
}

static json_t *nodes_json(const struct kho_receipt *receipt)
{
    json_t *nodes = abort_if_null(json_array());
    for (size_t i = 0; i < receipt->node_count; i++) {
        const struct kho_receipt_node *node = &receipt->nodes[i];
        json_array_append_new(
            nodes, abort_if_null(json_pack(
                       "{s:s, s:o, s:s, s:s, s:I, s:I}", "name", node->name, "incarnation",
                       id_json(node->incarnation), "waiting_for", wait_names[node->wait], "cause",
                       kho_strerror_name(node->cause), "due_ms", (json_int_t)node->due_ms,
                       "signed_ms", (json_int_t)node->time_ms)));
    }
    return nodes;
}

static void add_keys_json(json_t *json, const struct kho_receipt *receipt)
{
    struct small_text version;
    struct key_text key;
    json_t *groups = abort_if_null(json_array()), *keys = abort_if_null(json_array());
    for (size_t i = 0; i < receipt->group_count; i++)
        json_array_append_new(groups, json_string(key_escape(receipt->groups[i].key,
                                                             receipt->groups[i].key_len, &key)));

    /* The keys in the collection's copies follow its own keys in the same array. */
    for (size_t i = 0; i < receipt->key_count + receipt->copy_key_count; i++) {
        const struct kho_receipt_key *entry = &receipt->keys[i];
        json_array_append_new(
            keys, abort_if_null(json_pack("{s:s, s:s, s:b, s:b}", "key",
                                          key_escape(entry->key, entry->key_len, &key), "version",
                                          version_text(entry->version, &version), "kept",
                                          entry->superseded, "in_copy", entry->copy != 0)));
    }

    json_object_set_new(json, "groups", groups);
    json_object_set_new(json, "keys", keys);
}

static json_t *receipt_json(const char *path, const struct kho_receipt *receipt, bool show_keys)
{
    const char *name = receipt->current_name[0] != '\0' ? receipt->current_name : NULL;
    json_t *json = abort_if_null(json_pack(
        "{s:o, s:s, s:o, s:o, s:s?, s:I, s:s, s:I, s:I, s:I, s:I, s:I, s:i, s:i, s:I, s:s, s:o}",
        "file", message_json(path), "state", state_name(receipt), "id", id_json(receipt->id),
        "cluster", id_json(receipt->cluster), "collection", name, "collection_id",
        (json_int_t)receipt->collection_id, "claimed_name", receipt->collection, "time_ms",
        (json_int_t)receipt->time_ms, "before_ms", (json_int_t)receipt->before_ms, "key_count",
        (json_int_t)receipt->key_count, "kept_count", (json_int_t)count_superseded(receipt),
        "group_count", (json_int_t)receipt->group_count, "part", receipt->part + 1, "parts",
        (int)receipt->parts, "epoch", (json_int_t)receipt->epoch, "signer", receipt->signer,
        "nodes", nodes_json(receipt)));

    json_object_set_new(json, "objects", json_boolean(receipt->objects));
    json_object_set_new(json, "copy_count", json_integer((json_int_t)receipt->copy_count));
    json_object_set_new(json, "excludes", json_pack("[sss]", "holds", "other_names", "backups"));
    if (show_keys)
        add_keys_json(json, receipt);
    return json;
}

/* --- The report ------------------------------------------------------------------------------- */

void receipt_report_init(struct receipt_report *report, const struct args *args)
{
    *report = (struct receipt_report){
        .receipts = args_flag(args, "json") ? abort_if_null(json_array()) : NULL,
        .show_keys = args_flag(args, "show-keys")};
}

void receipt_report_add(struct receipt_report *report, const char *path,
                        const struct kho_receipt *receipt)
{
    report->complete += receipt->state == KHO_RECEIPT_COMPLETE;
    report->keys += receipt->key_count + receipt->copy_key_count;
    report->open += receipt->state != KHO_RECEIPT_COMPLETE;
    if (report->receipts != NULL) {
        json_array_append_new(report->receipts, receipt_json(path, receipt, report->show_keys));
    } else {
        print_receipt(path, receipt, report->show_keys);
        fflush(stdout);
    }
}

void receipt_report_invalid(struct receipt_report *report, const char *path, const char *error)
{
    report->invalid++;
    if (report->receipts != NULL)
        json_array_append_new(
            report->receipts,
            abort_if_null(json_pack("{s:o, s:s, s:o}", "file", message_json(path), "state",
                                    "invalid", "reason", message_json(error))));
}

void receipt_report_fini(struct receipt_report *report)
{
    size_t total = report->complete + report->open + report->invalid;
    if (report->receipts != NULL)
        print_json_result(json_pack("{s:I, s:I, s:I, s:o}", "complete",
                                    (json_int_t)report->complete, "open", (json_int_t)report->open,
                                    "invalid", (json_int_t)report->invalid, "receipts",
                                    report->receipts),
                          true);
    else if (total > 1)
        printf("%zu receipts: %zu complete, %zu open, %zu invalid\n", total, report->complete,
               report->open, report->invalid);
    report->receipts = NULL;
}
