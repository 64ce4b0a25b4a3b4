/* problems.c: see problems.h. This file detects each problem, and chooses among its remedies. The
 * texts and the severities are in the table of codes/codes.h. */
#include "client/tools/ops/health/problems.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/address.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/local_dir.h"
#include "client/tools/ops/cluster/peers.h"
#include "client/tools/ops/health/shortage.h"
#include "client/tools/ops/health/warnings.h"
#include "client/tools/ops/repair/rebalance.h"

/* --- Advice for nodes that did not respond ---------------------------------------------------- */

/* Gives advice and returns true if certificates, releases, this machine or a recreated cluster
 * explain the error `cause` of `node`. `node` is NULL if the client has no map. */
static bool advise_on_refusal(const struct snapshot *snapshot, struct finding *problem,
                              const struct snapshot_node *node, int cause)
{
    bool node_untrusted = cause == KHO_ENODEISSUER || cause == KHO_ENODENAME || cause == KHO_ENOTLS;

    /* The codes that begin with ECERT concern this client's certificate. */
    if (strncmp(status_code_name(cause), "ECERT", strlen("ECERT")) == 0 ||
        cause == KHO_EPLAINTEXT) {
        finding_advise(snapshot, problem, REMEDY_check_certificate, NULL);
    } else if (cause_is_release(cause) && problem->node != NULL &&
               problem->node->series < SERIES_OWN) {
        finding_advise(snapshot, problem, REMEDY_upgrade_node, NULL);
    } else if (cause_is_release(cause)) {
        finding_advise(snapshot, problem, REMEDY_match_releases, NULL);
    } else if (cause == KHO_EUNSIGNED) {
        finding_advise(snapshot, problem, REMEDY_sign_unsigned, NULL);
    } else if (cause == KHO_ENODEEXPIRED) {
        /* The playbook needs a cluster that works. Without the fact "inventory", the advice has the
         * plain command instead. */
        finding_advise(snapshot, problem, REMEDY_renew_certificate,
                       FACTS({"role", "node"}, {"name", node != NULL ? node->name : "NAME"},
                             {"inventory", NULL}));
    } else if (cause == KHO_ENODEISSUER && node == NULL) {
        finding_advise(snapshot, problem, REMEDY_check_ca, NULL);
    } else if (node_untrusted && problem->node != NULL) {
        finding_advise(snapshot, problem, REMEDY_check_node_certificate, NULL);
    } else if (node_untrusted) {
        finding_advise(snapshot, problem, REMEDY_check_node_certificates, NULL);
    } else if (cause == -EMFILE || cause == -ENFILE || cause == -EADDRNOTAVAIL ||
               cause == -EAFNOSUPPORT || cause == -ENETUNREACH) {
        finding_advise(snapshot, problem, REMEDY_check_client, NULL);
    } else if (cause == KHO_ENOMAP && node == NULL) {
        finding_advise(snapshot, problem, REMEDY_create_cluster, NULL);
    } else if (snapshot_finds_other_cluster(snapshot)) {
        finding_advise(snapshot, problem, REMEDY_other_cluster, NULL);
    }
    return problem->advice.code != NULL;
}

static void advise_on_no_response(const struct snapshot *snapshot, struct finding *problem)
{
    LIST_EACH (node, snapshot->nodes)
        if (advise_on_refusal(snapshot, problem, node, node->cause))
            return;
    if (!advise_on_refusal(snapshot, problem, NULL, problem->cause))
        finding_advise(snapshot, problem, REMEDY_check_nodes, NULL);
}

/* Estimates how long it takes to copy the node's share of all records under load. */
static uint64_t replacement_seconds(const struct snapshot *snapshot,
                                    const struct snapshot_node *node)
{
    double bytes = 0; /* the total size of all replicas */
    LIST_EACH (collection, snapshot->collections)
        bytes += (double)collection->contents.bytes * collection->replicas;
    double share = (double)node->health.partitions / snapshot->partitions / snapshot->replicas;
    double seconds = rebalance_seconds(bytes * share, snapshot->fewest_shards, true, 0);
    return snapshot->has_contents ? (uint64_t)seconds + 1 : 0;
}

static void advise_on_down(const struct snapshot *snapshot, struct finding *problem)
{
    const struct snapshot_node *node = problem->node;
    bool hung = node->cause == -ETIMEDOUT || node->cause == KHO_EDEADLINE;
    bool drained = strcmp(node->role, "out") == 0 ||
                   (strcmp(node->role, "draining") == 0 && node->health.partitions == 0);
    bool outage = snapshot->availability.partitions_unreadable > 0;

    /* Replacing or removing a node changes the map, so neither is offered for the authority. In an
     * outage, the node may have the only intact copies, so no replacement is offered. */
    if (hung && (outage || node == snapshot->authority)) {
        finding_advise(snapshot, problem, REMEDY_restart_node, NULL);
    } else if (drained && node != snapshot->authority) {
        finding_advise(snapshot, problem, REMEDY_start_or_remove, NULL);
    } else if (node->local && !hung) {
        char *option = ops_format(" --dir %s", shell_word(snapshot->local_dir).text);
        bool is_default = strcmp(snapshot->local_dir, LOCAL_DIR) == 0;
        finding_advise(snapshot, problem, REMEDY_start_local,
                       FACTS({"dir", is_default ? "" : option}));
        free(option);
    } else if (outage) {
        finding_advise(snapshot, problem, REMEDY_start_all, NULL);
    } else if (node == snapshot->authority) {
        /* Do not offer to force a new map authority: that is dangerous if this one can return. */
        finding_advise(snapshot, problem, REMEDY_start_authority, NULL);
    } else {
        const struct key_text address =
            shell_word(address_format(node->address, node->port, &(struct address_text){0}));
        finding_advise(snapshot, problem,
                       hung ? REMEDY_restart_or_replace : REMEDY_start_or_replace, NULL);
        finding_set_last_resort(snapshot, problem, REMEDY_replace_lost,
                                FACTS({"address", address.text}));
        problem->seconds = replacement_seconds(snapshot, node);
    }
}

/* Gives advice for a node with a new data directory. A map authority cannot readmit itself. */
static void advise_on_wiped(const struct snapshot *snapshot, struct finding *problem)
{
    const struct snapshot_node *successor = NULL;
    char *lost = NULL;
    LIST_EACH (node, snapshot->nodes) {
        if (node->status == 0 && (successor == NULL || !successor->health.can_write))
            successor = node;
        if (node->status == KHO_EINCARNATION && node->owner == NULL)
            name_list_add(&lost, node->name);
    }

    if (problem->node == snapshot->authority && successor != NULL)
        finding_advise(snapshot, problem, REMEDY_force_authority,
                       FACTS({"successor", successor->name}, {"lost", lost}));
    else
        finding_advise(snapshot, problem, REMEDY_readmit, NULL);
    free(lost);
}

static void advise_on_rollback(const struct snapshot *snapshot, struct finding *problem)
{
    finding_advise(snapshot, problem, REMEDY_repair_rollback, NULL);
}

static void advise_on_error(const struct snapshot *snapshot, struct finding *problem)
{
    finding_advise(snapshot, problem, REMEDY_check_node, NULL);
}

/* --- Problems --------------------------------------------------------------------------------- */

/* The ways in which a node fails to respond, in the order in which they are listed. */
enum failure { MOVED, SWAPPED, WIPED, ROLLED_BACK, DOWN, REFUSING, NO_FAILURE };
static const struct {
    enum finding_code code;
    /* It is NULL if the code has only one remedy. */
    void (*advise)(const struct snapshot *snapshot, struct finding *problem);
} failures[] = {
    [MOVED] = {FINDING_node_moved, NULL},
    [SWAPPED] = {FINDING_node_swapped, NULL},
    [WIPED] = {FINDING_node_wiped, advise_on_wiped},
    [ROLLED_BACK] = {FINDING_node_rolled_back, advise_on_rollback},
    [DOWN] = {FINDING_node_down, advise_on_down},
    [REFUSING] = {FINDING_node_error, advise_on_error},
};

static enum failure failure_of(const struct snapshot_node *node)
{
    if (node == NULL || node->status == 0)
        return NO_FAILURE;
    if (node->moved_to[0] != '\0')
        return MOVED;
    if (node->status == KHO_EINCARNATION)
        return node->owner != NULL ? SWAPPED : WIPED;
    if (node->status == KHO_EROLLEDBACK)
        return ROLLED_BACK;
    return snapshot_node_is_down(node) ? DOWN : REFUSING;
}

/* Returns a description without the possible reasons at its end, for the caller to free. */
static char *summary_of(const char *detail)
{
    return ops_format("%.*s", (int)strcspn(detail, ";"), detail);
}

static void add_failure(struct snapshot *snapshot, const struct snapshot_node *node)
{
    enum failure failure = failure_of(node);
    struct small_text time;
    size_t moved = 0;
    LIST_EACH (other, snapshot->nodes)
        moved += other->moved_to[0] != '\0';

    /* After half a day, the time alone could mislead, so the date is shown too. */
    bool recent = snapshot->taken_at_ms - node->down_since_at_ms < UINT64_C(12) * 3600 * 1000;
    const char *since =
        node->down_since_at_ms != 0 ? clock_time(node->down_since_at_ms, !recent, &time) : NULL;
    struct mismatch_text mismatch;
    const char *detail = peers_describe(node->cause, node->series, &mismatch);
    const char *error = cause_is_release(node->cause) ? detail : kho_strerror(node->status);
    char *cause = summary_of(detail);
    char *move = ops_format("%s %s", node->name, node->moved_to);

    /* These facts serve all kinds of failure, whose texts each use only some of them. If several
     * nodes have moved, the advised command updates them all at once. */
    struct finding *problem = finding_add(
        snapshot, failures[failure].code, node,
        FACTS({"since", since}, {"owner", node->owner != NULL ? node->owner->name : NULL},
              {"cause", cause}, {"error", error}, {"address", node->moved_to},
              {"moved", moved > 1 ? "--all" : move}));
    free(cause);
    free(move);

    /* A refusal, such as that of a certificate, has its own advice, which takes precedence. */
    if (failures[failure].advise != NULL &&
        !advise_on_refusal(snapshot, problem, node, node->cause))
        failures[failure].advise(snapshot, problem);
}

static void add_failures(struct snapshot *snapshot)
{
    bool all_down = true;
    LIST_EACH (node, snapshot->nodes)
        all_down &= failure_of(node) == DOWN;
    if (all_down)
        advise_on_no_response(snapshot, finding_add(snapshot, FINDING_no_response, NULL, NULL));
    for (enum failure failure = MOVED; failure < NO_FAILURE; failure++)
        LIST_EACH (node, snapshot->nodes)
            if (failure_of(node) == failure)
                add_failure(snapshot, node);
}

/* Returns true if the node's file system reports ample free space. If its writes still find none,
 * enlarging it would not help. */
static bool file_system_has_room(const struct snapshot_node *node)
{
    const uint64_t filling_percent = 90;
    return node->stats[STAT_disk_free] > node->stats[STAT_disk_reserve] &&
           node->stats[STAT_disk_percent] < filling_percent;
}

static void add_condition(struct snapshot *snapshot, const struct snapshot_node *node,
                          const struct node_condition *condition)
{
    const struct kho_node_status status = snapshot_node_status(node);
    char text[NODE_CONDITION_TEXT_MAX];
    node_condition_text(&status, condition, text);
    struct finding *problem =
        finding_add(snapshot, condition->finding, node, FACTS({"condition", text}));

    /* finding_add() has already given the advice if the condition has only one remedy. */
    if (problem->advice.code != NULL)
        return;

    if (condition->finding == FINDING_disk_full) {
        finding_advise(snapshot, problem,
                       file_system_has_room(node) ? REMEDY_disk_exhausted : REMEDY_disk_full, NULL);
    } else if (condition->finding == FINDING_audit_full) {
        const bool lacks_space = node->stats[STAT_disk_full] != 0 && !file_system_has_room(node);
        finding_advise(snapshot, problem, lacks_space ? REMEDY_disk_full : REMEDY_audit_full, NULL);
    } else if (condition->finding == FINDING_disk_low ||
               condition->finding == FINDING_memory_full) {
        shortage_advise(snapshot, problem, condition->finding == FINDING_memory_full);
    } else if (node->map_conflict) {
        finding_advise(snapshot, problem, REMEDY_repair_map, NULL);
    } else if (snapshot->availability.partitions_unreadable > 0 &&
               snapshot_nodes_responding(snapshot) == snapshot->nodes.count) {
        /* As long as a node does not respond, it may have the intact copies. */
        finding_advise(snapshot, problem, REMEDY_accept_loss, NULL);
    } else {
        finding_advise(snapshot, problem, REMEDY_repair_node, NULL);
    }
}

static void add_probe_failure(struct snapshot *snapshot)
{
    const struct probe_result *probe = &snapshot->probe;
    struct finding *problem = finding_add(snapshot, FINDING_probe_failed, NULL,
                                          FACTS({"step", probe->write_ms > 0 ? "read" : "write"},
                                                {"cause", status_code_name(probe->status)}));
    problem->cause = probe->status;
    if (!advise_on_refusal(snapshot, problem, NULL, probe->status))
        finding_advise(snapshot, problem, REMEDY_read_logs, NULL);
}

static void add_shared_machine(struct snapshot *snapshot)
{
    const struct kho_health_report *report = &snapshot->availability;
    struct small_text count;
    if (report->partitions_sharing_machine == 0 || report->one_machine)
        return;
    const struct snapshot_node *node = snapshot->nodes.items;
    while (!node->health.shares_machine)
        node++;
    struct finding *problem =
        finding_add(snapshot, FINDING_machine_shared, NULL,
                    FACTS({"name", node->name},
                          {"count", human_count(report->partitions_sharing_machine, &count)}));
    bool enough = report->machines >= snapshot->replicas;
    finding_advise(snapshot, problem, enough ? REMEDY_spread_machines : REMEDY_add_machine, NULL);
}

/* One rebalance mends all collections, so only the first is named. */
static void add_crowded_collection(struct snapshot *snapshot)
{
    struct small_text count;
    LIST_EACH (collection, snapshot->collections) {
        if (collection->partitions_crowded == 0)
            continue;
        finding_add(snapshot, FINDING_collection_shares_zone, NULL,
                    FACTS({"collection", collection->name},
                          {"count", human_count(collection->partitions_crowded, &count)}));
        return;
    }
}

static void add_etcd_failure(struct snapshot *snapshot, const struct kho_peer_error *member)
{
    const char *detail = member->cause == KHO_EETCDUNREACHABLE
                             ? "it has no leader, has an alarm, or has closed the connection"
                             : peers_describe_error(member->cause);
    const char *user_end = strrchr(member->address, '@'); /* a URL may have a password */
    char *cause = summary_of(detail);
    struct finding *problem = finding_add(
        snapshot, FINDING_etcd_down, NULL,
        FACTS({"address", user_end != NULL ? user_end + 1 : member->address}, {"cause", cause}));
    problem->cause = member->cause;
    free(cause);
}

/* Returns the code of reading the map from etcd, or "" if it is unknown. The repair daemon's report
 * stands in for a client that lacks the address of etcd, or an account there. A daemon that has
 * just started reports no code. */
static const char *etcd_code(const struct snapshot *snapshot)
{
    int own = snapshot->etcd_status;
    bool reported = snapshot->has_repair && !snapshot->repair_stale;
    if (reported && (own == KHO_EETCD || own == KHO_EDENIED))
        return snapshot->repair.etcd;
    return own != KHO_EETCD ? status_code_name(own) : "";
}

/* Reports an authority that cannot take a change. If a node is the authority, its failures and
 * conditions are problems of their own. */
static void add_authority(struct snapshot *snapshot)
{
    const char *code = etcd_code(snapshot);
    bool refuses = code[0] != '\0' && strcmp(code, status_code_name(0)) != 0;
    if (refuses || (snapshot->repair.changes_fail && !snapshot->repair_stale)) {
        bool lost = strcmp(code, status_code_name(KHO_EETCDMAP)) == 0;
        struct finding *problem =
            finding_add(snapshot, FINDING_authority_blocked, NULL,
                        FACTS({"authority", snapshot_authority_name(snapshot)},
                              {"cause", refuses ? code : NULL}));
        finding_advise(snapshot, problem, lost ? REMEDY_restore_etcd : REMEDY_check_authority,
                       NULL);
    } else if (code[0] == '\0' && snapshot->problems.count == 0) {
        finding_add(snapshot, FINDING_authority_unchecked, NULL, NULL);
    }
}

/* Names a collection with few replicas that keeps the rebalance from finishing. */
static void add_stranded(struct snapshot *snapshot)
{
    const struct stranded *stranded = &snapshot->stranded;
    const struct snapshot_node *node = snapshot_node(snapshot, stranded->node);
    if (stranded->count == 0 || node == NULL)
        return;

    char *obstacle = stranded_describe(stranded);
    const struct fact *facts = FACTS({"obstacle", obstacle}, {"entry", stranded->first.name});
    struct finding *problem = finding_add(snapshot, FINDING_collection_stranded, node, facts);
    problem->cause = 0; /* Another problem says why the node is down. */
    finding_advise(snapshot, problem,
                   stranded_is_trash(stranded) ? REMEDY_empty_stranded : REMEDY_outlive_stranded,
                   facts);
    free(obstacle);
}

static void add_problems(struct snapshot *snapshot)
{
    const struct snapshot_node *blocker = snapshot->rebalance.blocked_node;
    /* If the cluster is known to be unavailable, a failed probe is only a consequence. */
    if (snapshot->probe.outcome == PROBE_FAILED && snapshot->verdict != KHO_UNAVAILABLE)
        add_probe_failure(snapshot);

    add_failures(snapshot);
    for (const struct node_condition *condition = node_conditions; condition->code != NULL;
         condition++)
        LIST_EACH (node, snapshot->nodes)
            if (snapshot_node_has(node, condition))
                add_condition(snapshot, node, condition);

    LIST_EACH (node, snapshot->nodes) {
        struct small_text ms;
        if (node->disk_slow)
            finding_add(snapshot, FINDING_disk_slow, node,
                        FACTS({"ms", human_count(node->stats[STAT_commit_p99_us] / 1000, &ms)}));
    }

    if (blocker != NULL) {
        struct finding *problem = finding_add(snapshot, FINDING_rebalance_blocked, blocker, NULL);
        problem->cause = 0; /* If the node is down, another problem says why. */
        add_stranded(snapshot);
    }

    LIST_EACH (member, snapshot->etcd_failures)
        add_etcd_failure(snapshot, member);
    add_authority(snapshot);
    add_shared_machine(snapshot);
    add_crowded_collection(snapshot);
}

/* --- The next step ---------------------------------------------------------------------------- */

/* Returns how urgent a problem is. The most urgent one becomes the recommended next step. */
static int urgency(const struct snapshot *snapshot, const struct finding *problem)
{
    enum failure failure = failure_of(problem->node);
    if (problem->kind->severity == SEVERITY_FAILOVER)
        return 1;
    if (problem->lapse)
        return problem->blocks_audit ? 2 : -1;
    /* A problem without a node ranks highest if no node responds. Otherwise it ranks low, because
     * it may be just a symptom, as a failed probe usually is. */
    if (problem->node == NULL)
        return snapshot_nodes_responding(snapshot) == 0 ? 5 : 0;
    if (failure == MOVED || failure == SWAPPED)
        return 4;
    /* An admin who drains a node that is down has given it up, and needs to know the obstacle. */
    if (problem->kind == &finding_kinds[FINDING_collection_stranded] &&
        strcmp(problem->node->role, "draining") == 0 && problem->node != snapshot->authority)
        return 4;
    /* If quorums are lost, a node that is down may have the only intact copies. */
    int rank = failure == DOWN && snapshot->availability.partitions_unreadable > 0 ? 3 : 1;
    /* Most remedies change the map, so they work only after the map authority is back. */
    return rank + (failure != NO_FAILURE && problem->node == snapshot->authority);
}

static const struct finding *advise_on_rebalance(struct snapshot *snapshot)
{
    const struct snapshot_rebalance *rebalance = &snapshot->rebalance;
    struct finding *finding = &snapshot->rebalancing;
    finding->kind = &finding_kinds[FINDING_rebalancing];
    finding->code = finding->kind->code;
    if (!rebalance->idle && rebalance->status.records_left > 0) {
        finding_advise(snapshot, finding, REMEDY_await_rebalance, NULL);
        finding->seconds = rebalance->seconds_left > 0 ? (uint64_t)rebalance->seconds_left + 1 : 0;
        return finding;
    }
    if (snapshot->authority != NULL)
        finding_advise(snapshot, finding, REMEDY_finish_rebalance, NULL);
    else
        finding_advise(snapshot, finding, REMEDY_finish_rebalance_etcd, NULL);
    return finding;
}

/* Moves the warnings that are lapses to the end of the problems. */
static void promote_lapses(struct snapshot *snapshot)
{
    size_t kept = 0;
    LIST_EACH (warning, snapshot->warnings) {
        if (warning->lapse)
            *LIST_PUSH(snapshot->problems) = *warning;
        else
            snapshot->warnings.items[kept++] = *warning;
    }
    if (kept < snapshot->warnings.count && snapshot->verdict == KHO_HEALTHY)
        snapshot->verdict = KHO_DEGRADED;
    snapshot->warnings.count = kept;
}

void problems_conclude(struct snapshot *snapshot)
{
    add_problems(snapshot);
    warnings_add(snapshot);
    promote_lapses(snapshot);
    LIST_EACH (problem, snapshot->problems)
        if (snapshot->next == NULL ||
            urgency(snapshot, problem) > urgency(snapshot, snapshot->next))
            snapshot->next = problem;

    if (snapshot->next == NULL && snapshot->rebalance.measured)
        snapshot->next = advise_on_rebalance(snapshot);
    LIST_EACH (warning, snapshot->warnings)
        if (snapshot->next == NULL && warning->advice.code != NULL)
            snapshot->next = warning;
}

void problems_conclude_no_map(struct snapshot *snapshot, const char *seeds, int status,
                              const char *message)
{
    if (cause_is_release(status)) {
        struct finding *mismatch =
            finding_add(snapshot, FINDING_release_mismatch, NULL, FACTS({"refusal", message}));
        mismatch->cause = status;
        snapshot->next = mismatch;
        return;
    }

    int cause = status == KHO_EDEADLINE ? -ETIMEDOUT : status;
    struct finding *problem =
        finding_add(snapshot, FINDING_no_response, NULL,
                    FACTS({"seeds", seeds}, {"cause", peers_describe_error(cause)}));
    problem->cause = cause;
    advise_on_no_response(snapshot, problem);
    snapshot->next = problem;
}
