/* problems.c: see problems.h. Each problem gets its advice where it is found. The status page
 * translates the advice in advice.js. */
#include "client/ops/health/problems.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/address.h>

#include "client/ops/base/escape.h"
#include "client/ops/base/text.h"
#include "client/ops/cluster/local_dir.h"
#include "client/ops/cluster/peers.h"
#include "client/ops/health/warnings.h"
#include "client/ops/repair/rebalance.h"

/* Adds a problem, which takes ownership of `message`. The next call invalidates the result. */
static struct finding *add(struct snapshot *snapshot, const char *code,
                           const struct snapshot_node *node, char *message)
{
    struct finding *problem = LIST_PUSH(snapshot->problems);
    *problem =
        (struct finding){.code = code, .node = node, .cause = node != NULL ? node->cause : 0};
    problem->message = message;
    if (snapshot->verdict == KHO_HEALTHY)
        snapshot->verdict = KHO_DEGRADED;
    return problem;
}

/* --- Advice for nodes that did not respond ---------------------------------------------------- */

/* Gives advice and returns true if certificates, this machine or a recreated cluster explain the
 * error `cause` of `node`. `node` is NULL if the client has no map. */
static bool advise_on_refusal(const struct snapshot *snapshot, struct finding *problem,
                              const struct snapshot_node *node, int cause)
{
    bool node_untrusted = cause == KHO_ENODEISSUER || cause == KHO_ENODENAME || cause == KHO_ENOTLS;
    if (strncmp(status_code_name(cause), "ECERT", strlen("ECERT")) == 0 ||
        cause == KHO_EPLAINTEXT) {
        finding_advise(problem, "check_certificate",
                       "The nodes refuse this client. Check its certificate, which --certs names.");
        finding_command(problem, "kho cert show DIR");
    } else if (cause == KHO_EUNSIGNED) {
        finding_advise(
            problem, "sign_unsigned",
            "The map has no valid signature. If a rotation has removed its signer's CA, sign it "
            "again. Otherwise somebody may have forged it, so check the nodes first.");
        finding_command(problem, "kho cluster sign");
    } else if (cause == KHO_ENODEEXPIRED) {
        finding_advise_renewal(problem, "node", node != NULL ? node->name : "NAME");
    } else if (cause == KHO_ENODEISSUER && node == NULL) {
        finding_advise(problem, "check_ca",
                       "This client does not trust the nodes' CA. Check that --certs names a "
                       "certificate of this cluster, and that its ca.pem is up to date.");
        finding_command(problem, "kho cert show DIR");
    } else if (node_untrusted && problem->node != NULL) {
        finding_advise(problem, "check_node_certificate",
                       "Check the certificate files and the log of node {node}.");
    } else if (node_untrusted) {
        finding_advise(problem, "check_node_certificates",
                       "Check that each node runs with --certs, and has a valid certificate for "
                       "its own name.");
    } else if (cause == -EMFILE || cause == -ENFILE || cause == -EADDRNOTAVAIL ||
               cause == -EAFNOSUPPORT || cause == -ENETUNREACH) {
        finding_advise(problem, "check_client",
                       "The cause is on this machine, so the nodes may be working. Check its "
                       "routes, its addresses and its limit on open files.");
    } else if (cause == KHO_ENOMAP && node == NULL) {
        finding_advise(problem, "create_cluster",
                       "The nodes run, but belong to no cluster. Check the addresses. If the "
                       "cluster is new or lost, run 'kho cluster init', and restore any backup.");
    } else if (snapshot_finds_other_cluster(snapshot)) {
        finding_advise(problem, "other_cluster",
                       "The nodes at these addresses belong to another cluster. If the cluster was "
                       "recreated, restart this command, or reload the monitor, to adopt it.");
    }
    return problem->advice.code != NULL;
}

static void advise_on_no_response(const struct snapshot *snapshot, struct finding *problem)
{
    LIST_EACH (node, snapshot->nodes)
        if (advise_on_refusal(snapshot, problem, node, node->cause))
            return;
    if (!advise_on_refusal(snapshot, problem, NULL, problem->cause))
        finding_advise(problem, "check_nodes",
                       "Check that the nodes are running, and that this machine can reach them.");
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
    if (hung && (outage || node == snapshot->authority)) {
        finding_advise(
            problem, "restart_node",
            "Node {node} does not respond in time. Check it and its network, or restart "
            "it. Only if it is permanently lost, see 'A node is unreachable' in the runbook.");
    } else if (drained && node != snapshot->authority) {
        finding_advise(
            problem, "start_or_remove",
            "Bring node {node} back. It holds no partitions, so you can also remove it.");
        finding_command(problem, "kho node rm %s", node->name);
    } else if (node->local && !hung) {
        finding_advise(problem, "start_local", "Start node {node} of the local cluster.");
        if (strcmp(snapshot->local_dir, LOCAL_DIR) == 0)
            finding_command(problem, "kho local start %s", node->name);
        else
            finding_command(problem, "kho local start %s --dir %s", node->name,
                            shell_word(snapshot->local_dir).text);
    } else if (outage) {
        finding_advise(problem, "start_all",
                       "Start node {node} and any other node that is down. If a data directory "
                       "is permanently lost, create a new one with 'kho-node init'.");
    } else if (node == snapshot->authority) {
        /* Do not offer to force a new map authority: that is dangerous if this one can return. */
        finding_advise(problem, "start_authority",
                       "Start node {node}. It is the map authority. Only if it is permanently "
                       "lost, see 'The map authority is lost' in the runbook.");
    } else {
        if (hung)
            finding_advise(problem, "restart_or_replace",
                           "Node {node} does not respond in time. Check it and its network, or "
                           "restart it. If it is lost, replace it with an empty node.");
        else
            finding_advise(problem, "start_or_replace",
                           "Start node {node}. If it is lost, replace it with an empty node.");
        finding_command(
            problem, "kho node replace %s %s %s", node->name, node->name,
            shell_word(address_format(node->address, node->port, &(struct address_text){0})).text);
        problem->advice.seconds = replacement_seconds(snapshot, node);
    }
}

static void advise_on_moved(const struct snapshot *snapshot, struct finding *problem)
{
    size_t moved = 0;
    LIST_EACH (node, snapshot->nodes)
        moved += node->moved_to[0] != '\0';
    finding_advise(
        problem, "set_address",
        "If this machine reaches node {node} through NAT, a forwarded port or a tunnel, change "
        "nothing, because that would cut off all other clients; run kho inside the nodes' network "
        "instead. Only if the node has really moved, record that in the map.");
    if (moved > 1)
        finding_command(problem, "kho node set-address --all");
    else
        finding_command(problem, "kho node set-address %s %s", problem->node->name,
                        problem->node->moved_to);
}

/* Gives advice for a node with a new data directory. A map authority cannot readmit itself. */
static void advise_on_wiped(const struct snapshot *snapshot, struct finding *problem)
{
    const struct snapshot_node *successor = NULL;
    char *lost = NULL;
    LIST_EACH (node, snapshot->nodes) {
        if (node->status == 0 && (successor == NULL || !successor->health.can_write))
            successor = node;
        if (node->status == KHO_EINCARNATION)
            name_list_add(&lost, node->name);
    }
    if (problem->node == snapshot->authority && successor != NULL) {
        finding_advise(problem, "force_authority",
                       "Node {node} was the map authority. Only if the old data directories are "
                       "permanently lost, name another authority, and run 'kho status' again.");
        finding_command(problem, "kho cluster set-authority %s --force --lost %s", successor->name,
                        lost);
    } else {
        finding_advise(problem, "readmit",
                       "If node {node} was reinitialised, readmit it, and then run 'kho repair'.");
        finding_command(problem, "kho node readmit %s", problem->node->name);
    }
    free(lost);
}

static void advise_on_rollback(const struct snapshot *snapshot, struct finding *problem)
{
    (void)snapshot;
    finding_advise(problem, "repair_rollback",
                   "If the current data directory of node {node} still exists, start the node on "
                   "it. Otherwise a repair says whether to reinitialise or to salvage the node.");
    finding_command(problem, "kho repair");
}

static void advise_on_error(const struct snapshot *snapshot, struct finding *problem)
{
    (void)snapshot;
    if (problem->node->status == KHO_EFEATURE)
        finding_advise(problem, "upgrade_node", "Upgrade node {node}.");
    else
        finding_advise(problem, "check_node", "Check the address and the log of node {node}.");
}

/* --- Problems --------------------------------------------------------------------------------- */

/* The ways in which a node fails to respond, in the order in which they are listed. */
enum failure { MOVED, WIPED, ROLLED_BACK, DOWN, REFUSING, NO_FAILURE };
static const struct {
    const char *code;
    void (*advise)(const struct snapshot *snapshot, struct finding *problem);
} failures[] = {
    [MOVED] = {"node_moved", advise_on_moved},
    [WIPED] = {"node_wiped", advise_on_wiped},
    [ROLLED_BACK] = {"node_rolled_back", advise_on_rollback},
    [DOWN] = {"node_down", advise_on_down},
    [REFUSING] = {"node_error", advise_on_error},
};

static enum failure failure_of(const struct snapshot_node *node)
{
    if (node == NULL || node->status == 0)
        return NO_FAILURE;
    if (node->moved_to[0] != '\0')
        return MOVED;
    if (node->status == KHO_EINCARNATION)
        return WIPED;
    if (node->status == KHO_EROLLEDBACK)
        return ROLLED_BACK;
    return snapshot_node_is_down(node) ? DOWN : REFUSING;
}

static char *failure_message(const struct snapshot *snapshot, const struct snapshot_node *node)
{
    const char *detail = peers_describe_error(node->cause);
    int summary_len = (int)strcspn(detail, ";"); /* the rest lists possible reasons */
    struct small_text time;
    if (failure_of(node) == MOVED)
        return ops_format("Node %s responds at %s, but not at its address in the map.", node->name,
                          node->moved_to);
    if (failure_of(node) == WIPED)
        return ops_format("Node %s runs on a data directory that the map does not name.",
                          node->name);
    if (failure_of(node) == ROLLED_BACK)
        return ops_format("Node %s runs on a snapshot or an outdated copy of its data directory.",
                          node->name);
    if (failure_of(node) == REFUSING)
        return ops_format("Node %s: %s.", node->name, kho_strerror(node->status));
    if (node->down_since_at_ms == 0)
        return ops_format("Node %s is down (%.*s).", node->name, summary_len, detail);
    bool recent = snapshot->taken_at_ms - node->down_since_at_ms < UINT64_C(12) * 3600 * 1000;
    return ops_format("Node %s has been down since %s (%.*s).", node->name,
                      clock_time(node->down_since_at_ms, !recent, &time), summary_len, detail);
}

static void add_failures(struct snapshot *snapshot)
{
    bool all_down = true;
    LIST_EACH (node, snapshot->nodes)
        all_down &= failure_of(node) == DOWN;
    if (all_down)
        advise_on_no_response(snapshot,
                              add(snapshot, "no_response", NULL, ops_format("No node responds.")));
    for (enum failure failure = MOVED; failure < NO_FAILURE; failure++) {
        LIST_EACH (node, snapshot->nodes) {
            if (failure_of(node) != failure)
                continue;
            struct finding *problem =
                add(snapshot, failures[failure].code, node, failure_message(snapshot, node));
            /* Skip certificate advice for a moved node: another node may have its old address. */
            if (failure == MOVED || !advise_on_refusal(snapshot, problem, node, node->cause))
                failures[failure].advise(snapshot, problem);
        }
    }
}

static void add_condition(struct snapshot *snapshot, const struct snapshot_node *node,
                          const struct node_condition *condition)
{
    const struct kho_node_status status = snapshot_node_status(node);
    char text[NODE_CONDITION_TEXT_MAX];
    node_condition_text(&status, condition, text);
    struct finding *problem =
        add(snapshot, condition->code, node, ops_format("Node %s: %s.", node->name, text));
    if (condition->remedy != NULL) {
        snprintf(text, sizeof text, "On node {node}, %s.", condition->remedy);
        finding_advise(problem, condition->code, text);
    } else if (node->map_conflict || !condition->damage) {
        finding_advise(problem, "repair_map", "Run a repair to give node {node} the current map.");
        finding_command(problem, "kho repair");
    } else if (snapshot->availability.partitions_unreadable > 0 &&
               snapshot_nodes_responding(snapshot) == snapshot->nodes.count) {
        /* As long as a node does not respond, it may have the intact copies. */
        finding_advise(problem, "accept_loss",
                       "Too many replicas are damaged, so some writes may be lost. To copy the "
                       "surviving records to all replicas, accept the loss. The command first "
                       "repairs what it can, lists the rest and asks.");
        finding_command(problem, "kho cluster accept-loss");
    } else {
        finding_advise(
            problem, "repair_node",
            "Repair node {node}. If the repair exits with code 5, read 'kho repair "
            "exits with code 5' in the runbook before you run 'kho cluster accept-loss'.");
        finding_command(problem, "kho repair");
    }
}

static void add_probe_failure(struct snapshot *snapshot)
{
    const struct probe_result *probe = &snapshot->probe;
    struct finding *problem =
        add(snapshot, "probe_failed", NULL,
            ops_format("A test %s failed with %s.", probe->write_ms > 0 ? "read" : "write",
                       status_code_name(probe->status)));
    problem->cause = probe->status;
    snapshot->verdict = KHO_UNAVAILABLE;
    if (!advise_on_refusal(snapshot, problem, NULL, probe->status))
        finding_advise(problem, "read_logs",
                       "Read the logs of the nodes, and check their disks and network.");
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
        add(snapshot, "machine_shared", NULL,
            ops_format("Two replicas share a machine, such as that of node %s, in %s partition%s.",
                       node->name, human_count(report->partitions_sharing_machine, &count),
                       plural(report->partitions_sharing_machine)));
    if (report->machines >= snapshot->replicas) {
        finding_advise(problem, "spread_machines", "Spread the replicas over the machines.");
        finding_command(problem, "kho cluster rebalance");
    } else {
        finding_advise(problem, "add_machine",
                       "Add a node on another machine. If the machines are clones of one image, "
                       "set the option 'machine' of their nodes instead.");
        finding_command(problem, "kho node add NAME HOST:PORT");
    }
}

static void add_etcd_failure(struct snapshot *snapshot, const struct kho_peer_error *member)
{
    const char *detail = member->cause == KHO_EETCDUNREACHABLE
                             ? "it has no leader, has an alarm, or has closed the connection"
                             : peers_describe_error(member->cause);
    const char *user_end = strrchr(member->address, '@'); /* a URL may have a password */
    struct finding *problem = add(snapshot, "etcd_down", NULL,
                                  ops_format("The etcd member %s is down (%.*s).",
                                             user_end != NULL ? user_end + 1 : member->address,
                                             (int)strcspn(detail, ";"), detail));
    problem->cause = member->cause;
    finding_advise(problem, "check_etcd",
                   "Check etcd on that machine. Without a majority of its members, nobody can "
                   "revoke a certificate or change the cluster.");
    finding_command(problem, "systemctl status etcd");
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
    if (blocker != NULL) {
        struct finding *problem = add(snapshot, "rebalance_blocked", blocker,
                                      ops_format("Node %s blocks the rebalance.", blocker->name));
        problem->cause = 0; /* If the node is down, another problem says why. */
        finding_advise(problem, "explain_rebalance", "Find out what blocks the rebalance.");
        finding_command(problem, "kho status --details");
    }
    LIST_EACH (member, snapshot->etcd_failures)
        add_etcd_failure(snapshot, member);
    add_shared_machine(snapshot);
}

/* --- The next step ---------------------------------------------------------------------------- */

/* Returns how urgent a problem is. The most urgent one becomes the recommended next step. */
static int urgency(const struct snapshot *snapshot, const struct finding *problem)
{
    enum failure failure = failure_of(problem->node);
    if (problem->failover)
        return 1;
    if (problem->lapse)
        return problem->blocks_audit ? 2 : -1;
    /* A problem without a node is a total outage, or a failed probe (usually just a symptom). */
    if (problem->node == NULL)
        return snapshot_nodes_responding(snapshot) == 0 ? 5 : 0;
    if (failure == MOVED)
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
    finding->code = "rebalancing";
    if (!rebalance->idle && rebalance->status.records_left > 0) {
        finding_advise(finding, "await_rebalance", "Wait for the rebalance to finish.");
        finding->advice.seconds =
            rebalance->seconds_left > 0 ? (uint64_t)rebalance->seconds_left + 1 : 0;
        return finding;
    }
    if (snapshot->authority != NULL)
        finding_advise(finding, "finish_rebalance",
                       "Unless another command is running the rebalance, finish it.");
    else
        finding_advise(finding, "finish_rebalance_etcd",
                       "Unless another command is running the rebalance, finish it (this needs the "
                       "etcd options).");
    finding_command(finding, "kho repair");
    return finding;
}

/* Moves the warnings that are lapses to the end of the problems. */
static void promote_lapses(struct snapshot *snapshot)
{
    size_t kept = 0;
    LIST_EACH (warning, snapshot->warnings) {
        if (warning->lapse)
            *add(snapshot, NULL, NULL, NULL) = *warning;
        else
            snapshot->warnings.items[kept++] = *warning;
    }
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

void problems_conclude_no_map(struct snapshot *snapshot, const char *seeds, int status)
{
    int cause = status == KHO_EDEADLINE ? -ETIMEDOUT : status;
    struct finding *problem = add(snapshot, "no_response", NULL,
                                  ops_format("No node at %s returned the cluster map: %s.", seeds,
                                             peers_describe_error(cause)));
    problem->cause = cause;
    advise_on_no_response(snapshot, problem);
    snapshot->verdict = KHO_UNAVAILABLE;
    snapshot->next = problem;
}
