/* watch.c: see watch.h.
 *
 * Happy path: every TICK_MS the lease is renewed (kho_lease) and the nodes are asked how they are
 * (health.h). A repair runs when the
 * rest after the last one is over (heal.h), or at once when a node has come back or tells of new
 * damage. It paces itself, so that services come first (client/pace.h).
 *
 * Of several daemons the one that has the lease works, and one of the others when that is over.
 * Where nobody can give one, all work: they only do some of it twice.
 *
 * Nodes that are away are told, once, and waited for; so is a cluster of which none answers. With
 * etcd away all goes on but changes of the map. A node that is away for long is given up only if
 * that was asked for (--auto-replace): by who has the lease, one at a time, as health_lost()
 * judges. A kill at any moment leaves what was copied so far, which is harmless, and the next
 * daemon goes on from there. SIGTERM ends what is under way. */
#include "client/cli/repaird/daemon.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <base/address.h>
#include <base/signals.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/cluster/node_table.h"
#include "client/cli/cluster/peer_errors.h"
#include "client/cli/cluster/repair_run.h"
#include "client/cli/repaird/auto_replace.h"
#include "client/cli/repaird/health.h"
#include "client/cli/repaird/schedule.h"
#include "client/cli/util/command.h"
#include "client/cli/util/logger.h"
#include "client/cli/util/print.h"
#include "client/cli/util/progress.h"

enum {
    TICK_MS = 2000,
    ASK_MS = 3000,
    LEASE_MS = 15000, /* some ticks, each with what it may wait for */
    GIVE_BACK_MS = 1000,
    EVERY_MS = 5000,
    SETTLE_MS = 100,
    GIVE_UP_AGAIN_MS = 60000,
    GIVE_UP_LOOKS = 6, /* a node that only hangs comes back within fewer */
    GIVE_UP_LEAST_MS = 6000,
    OPEN_AGAIN_S = 2,
    SPARE_MS = 1500
};

enum role { ROLE_UNKNOWN, ROLE_WORKS, ROLE_STANDS_BY };

struct watch {
    const struct args *args;
    struct connection *connection;
    struct kho_repair_options options;
    uv_signal_t term, interrupt;
    uv_timer_t tick;
    struct heal heal;
    struct health health;
    char name[KHO_LEASE_NAME]; /* to the other daemons */
    enum role role;
    bool leased;     /* and nobody else does */
    uint64_t due_ms; /* the next repair */
    bool news;       /* of the nodes, since the one under way began */
    bool asking;     /* for the lease, or the nodes how they are */
    bool go;         /* the main loop has something to do */
    bool stopping;
    /* The repair under way. */
    bool working, ended;
    kho_call_id call;
    int status;
    struct kho_repair_result result;
    uint64_t begun_ms;
    /* Nodes that are lost. */
    uint64_t give_up_ms; /* after so long; 0: never */
    struct moving moving;
};

static uint64_t now_ms(const struct watch *watch)
{
    return uv_now(&watch->connection->loop);
}

static void cancel(struct watch *watch)
{
    struct kho *client = watch->connection->client;
    watch->moving.stop = true;
    kho_cancel(client, watch->call);
    kho_cancel(client, watch->moving.call);
}

/* --- Ignored signals -------------------------------------------------------------------------- */

static volatile sig_atomic_t signals_received[NSIG];

static void on_ignored_signal(int number)
{
    signals_received[number] = 1;
}

static void signals_ignore(void)
{
    struct sigaction action = {.sa_handler = on_ignored_signal, .sa_flags = SA_RESTART};
    sigset_t ignored;
    kho_signals_init();
    kho_signals_ignored(&ignored);
    for (int number = 1; number < NSIG; number++)
        if (sigismember(&ignored, number) == 1)
            sigaction(number, &action, NULL);
}

static void signals_log(void)
{
    for (int number = 1; number < NSIG; number++) {
        if (!signals_received[number])
            continue;
        signals_received[number] = 0;
        struct kho_signal_name name = kho_signal_name(number);
        notice(NOTICE_WARNING, "signal_ignored", json_pack("{s:s}", "signal", name.text),
               KHO_SIGNAL_IGNORED_FORMAT, name.text);
    }
}

/* --- The nodes -------------------------------------------------------------------------------- */

static void tell_node(struct kho *client, const struct health_node *node)
{
    struct peers peers = peers_get(client);
    const struct kho_peer_error *peer = peers_find(&peers, node->name);
    struct small_text time;
    json_t *facts = json_pack("{s:s}", "node", node->name);
    if (node->status == 0)
        notice(NOTICE_INFO, "node_back", facts, "node %s answers again, after %s", node->name,
               human_seconds((double)node->before_ms / 1000, &time));
    else if (health_is_away(node->status) && peer != NULL)
        notice(NOTICE_WARNING, "node_away", facts, "node %s doesn't answer at %s: %s", node->name,
               peer->address, peers_cause(peer->cause));
    else if (health_is_away(node->status))
        notice(NOTICE_WARNING, "node_away", facts, "node %s doesn't answer", node->name);
    else
        notice(NOTICE_WARNING, "node_refused", facts, "node %s: %s", node->name,
               kho_strerror(node->status));
    free(peers.errors);
}

/* Logs the conditions that started or ended, in the words of `kho status`. */
static void log_conditions(const struct health_node *node, const struct kho_node_status *status)
{
    for (uint32_t i = 0; node_conditions[i].code != NULL; i++) {
        const char *code = node_conditions[i].code;
        char text[NODE_CONDITION_TEXT_MAX];
        if (((node->started | node->ended) >> i & 1) == 0)
            continue;
        json_t *facts = json_pack("{s:s, s:s}", "node", node->name, "condition", code);
        node_condition_text(status, &node_conditions[i], text);
        if ((node->started >> i & 1) != 0)
            notice(NOTICE_WARNING, "condition_started", facts, "node %s: %s", node->name, text);
        else
            notice(NOTICE_INFO, "condition_ended", facts, "node %s: the condition %s has ended",
                   node->name, code);
    }
}

static const struct health_node *lost(const struct watch *watch)
{
    if (watch->give_up_ms == 0 || !watch->leased)
        return NULL;
    const struct health_node *node = health_lost(&watch->health, watch->give_up_ms);
    bool waits =
        node != NULL && node->tried_ms != 0 && now_ms(watch) < node->tried_ms + GIVE_UP_AGAIN_MS;
    return waits ? NULL : node;
}

/* Has the main loop something to do now? */
static void consider(struct watch *watch)
{
    bool due = now_ms(watch) >= watch->due_ms || lost(watch) != NULL;
    watch->go = watch->stopping || (watch->role == ROLE_WORKS && !watch->working && due);
}

static void on_nodes(struct kho *client, int status, const struct kho_node_status *nodes,
                     size_t count, void *arg)
{
    struct watch *watch = arg;
    (void)client;
    watch->asking = false;
    if (status == 0 && health_look(&watch->health, nodes, count, now_ms(watch))) {
        watch->due_ms = now_ms(watch);
        watch->news = true;
    }
    for (size_t i = 0; status == 0 && watch->role == ROLE_WORKS && i < watch->health.count; i++) {
        if (watch->health.nodes[i].changed)
            tell_node(watch->connection->client, &watch->health.nodes[i]);
        log_conditions(&watch->health.nodes[i], &nodes[i]);
    }
    consider(watch);
}

/* --- The lease -------------------------------------------------------------------------------- */

static void take_role(struct watch *watch, enum role role, const char *holder)
{
    enum role before = watch->role;
    watch->role = role;
    if (role == before)
        return;
    if (role == ROLE_STANDS_BY) {
        notice(NOTICE_INFO, "stands_by", json_pack("{s:s}", "holder", holder),
               "standing by: %s repairs this cluster", holder);
        cancel(watch);
        consider(watch);
    } else if (before == ROLE_STANDS_BY) {
        notice(NOTICE_INFO, "takes_over", NULL, "taking over");
        for (size_t i = 0; i < watch->health.count; i++) {
            if (watch->health.nodes[i].status != 0)
                tell_node(watch->connection->client, &watch->health.nodes[i]);
            watch->health.nodes[i].conditions = 0; /* so that the next check logs them */
        }
    }
}

static void on_lease(struct kho *client, int status, const struct kho_lease *lease, void *arg)
{
    struct watch *watch = arg;
    bool others = status == 0 && !lease->held;
    watch->leased = status == 0 && lease->held;
    if (!watch->stopping)
        take_role(watch, others ? ROLE_STANDS_BY : ROLE_WORKS, lease->name);
    watch->asking = !watch->stopping && kho_status(client, ASK_MS, on_nodes, watch) == 0;
}

static void on_tick(uv_timer_t *timer)
{
    struct watch *watch = timer->data;
    signals_log();
    if (!watch->asking && !watch->stopping)
        watch->asking = kho_lease(watch->connection->client, watch->name, LEASE_MS, ASK_MS,
                                  on_lease, watch) == 0;
}

static void on_given_back(struct kho *client, int status, const struct kho_lease *lease, void *arg)
{
    struct watch *watch = arg;
    (void)client;
    (void)status;
    (void)lease;
    watch->ended = true;
}

/* So that the next one needn't wait for its end. */
static void give_back(struct watch *watch)
{
    watch->ended = watch->role != ROLE_WORKS || kho_lease(watch->connection->client, watch->name, 0,
                                                          GIVE_BACK_MS, on_given_back, watch) != 0;
    connection_wait(watch->connection, &watch->ended);
}

static void on_signal(uv_signal_t *signal, int number)
{
    struct watch *watch = signal->data;
    (void)number;
    watch->stopping = watch->go = true;
    cancel(watch);
}

/* --- A repair --------------------------------------------------------------------------------- */

static void tell_begun(const struct kho_repair_result *r)
{
    struct small_text differing, episodes;
    char damaged[80] = "";
    if (r->episodes_found > 0)
        snprintf(damaged, sizeof damaged, ", %s are damaged",
                 human_count(r->episodes_found, &episodes));
    notice(NOTICE_INFO, "repair_begins",
           json_pack("{s:I, s:I, s:I}", "partitions_differing", (json_int_t)r->partitions_differing,
                     "episodes", (json_int_t)r->episodes_found, "partitions_moving",
                     (json_int_t)r->partitions_moving),
           "repair begins: replicas of %s partitions differ%s%s",
           human_count(r->partitions_differing, &differing), damaged,
           r->partitions_moving > 0 ? ", and a change of the nodes is under way" : "");
}

static void tell_ended(const struct kho_repair_result *r, int status, uint64_t took_ms)
{
    struct small_text records, bytes, closed, time;
    char whole[80] = "";
    if (r->episodes_closed > 0)
        snprintf(whole, sizeof whole, ", %s that were damaged are whole again",
                 human_count(r->episodes_closed, &closed));
    bool good = status == 0 || status == KHO_EUNAVAILABLE || status == KHO_ECANCELED;
    notice(good ? NOTICE_INFO : NOTICE_ERROR, "repair_ended",
           json_pack("{s:s, s:I, s:I, s:I, s:I, s:I, s:f}", "status", repairing_status(status),
                     "records_copied", (json_int_t)r->records_copied, "bytes_copied",
                     (json_int_t)r->bytes_copied, "records_lost", (json_int_t)r->records_lost,
                     "episodes_closed", (json_int_t)r->episodes_closed, "nodes_unreached",
                     (json_int_t)r->nodes_unreached, "seconds", (double)took_ms / 1000),
           "repair ended after %s: %s records (%s) copied%s%s%s",
           human_seconds((double)took_ms / 1000, &time), human_count(r->records_copied, &records),
           human_bytes(r->bytes_copied, &bytes), whole, status != 0 ? "; " : "",
           status != 0 ? repairing_status(status) : "");
}

static void on_repair(struct kho *client, int status, const struct kho_repair_result *result,
                      int done, void *arg)
{
    struct watch *watch = arg;
    (void)client;
    if (heal_begins(&watch->heal, result))
        tell_begun(result);
    watch->result = *result;
    watch->status = status;
    watch->ended = done != 0;
}

static void repair(struct watch *watch)
{
    watch->ended = watch->news = false;
    watch->working = true;
    watch->begun_ms = now_ms(watch);
    watch->result = (struct kho_repair_result){.partitions = 0};
    watch->status =
        kho_repair(watch->connection->client, &watch->options, on_repair, watch, &watch->call);
    if (watch->status == 0)
        connection_wait(watch->connection, &watch->ended);
    watch->working = false;
    watch->call = 0;
    uint64_t took_ms = now_ms(watch) - watch->begun_ms;
    if (heal_ended(&watch->heal, &watch->result, watch->status, took_ms))
        tell_ended(&watch->result, watch->status, took_ms);
    watch->due_ms = now_ms(watch) + (watch->news ? 0 : watch->heal.rest_ms);
}

/* --- A node that is lost ---------------------------------------------------------------------- */

static void tell_given_up(const struct watch *watch, const char *name, const char *by, int status)
{
    const struct moving *moving = &watch->moving;
    struct small_text records, bytes;
    json_t *facts =
        json_pack("{s:s, s:s, s:s, s:I, s:I}", "node", name, "status",
                  status == 0 ? "ok" : kho_strerror(status), "by", by, "records_copied",
                  (json_int_t)moving->copied, "bytes_copied", (json_int_t)moving->copied_bytes);
    if (status == 0)
        notice(NOTICE_INFO, "given_up", facts,
               "node %s has left the map: %s took its share, %s "
               "records (%s) were copied",
               name, by[0] != '\0' ? by : "the others", human_count(moving->copied, &records),
               human_bytes(moving->copied_bytes, &bytes));
    else if (status == KHO_ENOTHOME)
        notice(NOTICE_ERROR, "given_up", facts,
               "node %s can't be given up, since changes are "
               "decided there: if it is permanently lost, see 'kho help node home'",
               name);
    else if (status == -EINVAL)
        notice(NOTICE_ERROR, "given_up", facts,
               "node %s can't be given up: too few others are left; "
               "run a new one, and name it with --spare",
               name);
    else
        notice(NOTICE_ERROR, "given_up", facts, "node %s can't be given up yet: %s", name,
               kho_strerror(status));
}

static void replace_lost(struct watch *watch, const struct health_node *node)
{
    struct small_text time;
    char name[33], by[33] = "";
    snprintf(name, sizeof name, "%s", node->name); /* the next look forgets the node */
    int before = node->given_up;
    if (before == 0)
        notice(NOTICE_WARNING, "gives_up", json_pack("{s:s}", "node", name),
               "node %s hasn't answered for %s: it is to be given up", name,
               human_seconds((double)(now_ms(watch) - node->lost_ms) / 1000, &time));
    watch->moving = (struct moving){
        .connection = watch->connection, .pace = watch->options.bytes_per_second, .quiet = true};
    watch->working = true;
    int rc = give_up(&watch->moving, name, args_text(watch->args, "spare"), by);
    watch->working = false;
    if (rc == 0 || (rc != before && rc != KHO_ECANCELED))
        tell_given_up(watch, name, by, rc);
    health_tried(&watch->health, name, rc, now_ms(watch));
}

/* --- The daemon ------------------------------------------------------------------------------- */

/* Waits for the first node that answers, as long as it takes. Until then SIGTERM ends the process.
 * NULL: what was given can't be right; said. */
static struct connection *watch_open(const struct args *args, int *ret_exit)
{
    const char *dir;
    char *addresses = cluster_addresses(args, &dir);
    struct connection *connection = NULL;
    int status = 0, told = 0;
    *ret_exit = EXIT_USAGE;
    if (addresses == NULL)
        return NULL;
    for (;;) {
        connection = connection_open_at(args, addresses, dir, CONNECT_DEADLINE_MS, &status);
        if (connection != NULL || status == -EPERM || exit_of(status) == EXIT_USAGE)
            break;
        if (status != told)
            notice(NOTICE_WARNING, "no_cluster", NULL, "no node of %s gives the cluster's map: %s",
                   addresses, kho_strerror(status));
        told = status;
        sleep(OPEN_AGAIN_S);
        signals_log();
    }
    if (connection == NULL && status != -EPERM)
        say("'%s': %s", addresses, kho_strerror(status));
    free(addresses);
    return connection;
}

static void handle(struct watch *watch, uv_signal_t *signal, int number)
{
    uv_signal_init(&watch->connection->loop, signal);
    signal->data = watch;
    uv_signal_start(signal, on_signal, number);
}

static void begin(struct watch *watch)
{
    char host[KHO_LEASE_NAME - 12] = "?";
    gethostname(host, sizeof host - 1);
    snprintf(watch->name, sizeof watch->name, "%s:%d", host, (int)getpid());
    struct kho_cluster_info info;
    struct small_text time;
    handle(watch, &watch->term, SIGTERM);
    handle(watch, &watch->interrupt, SIGINT);
    uv_timer_init(&watch->connection->loop, &watch->tick);
    watch->tick.data = watch;
    uv_timer_start(&watch->tick, on_tick, 0, TICK_MS);
    if (kho_cluster(watch->connection->client, &info) != 0)
        return;
    char id[33];
    hex_encode(info.cluster, sizeof info.cluster, id);
    notice(NOTICE_INFO, "watching",
           json_pack("{s:s, s:I}", "cluster", id, "nodes", (json_int_t)info.node_count),
           "watching cluster %s of %zu nodes, every %s", id, info.node_count,
           human_seconds(watch->heal.every_ms / 1000.0, &time));
}

/* Spare nodes are looked at now, not on the day on which they are wanted. False: what was given
 * can't be addresses; said. */
static bool look_at_spares(const char *spares)
{
    char message[ADDRESS_MESSAGE_SIZE];
    if (!address_list_check(spares, message, sizeof message)) {
        say("--spare: %s", message);
        return false;
    }
    for (struct address_list list = {.rest = spares}; address_list_next(&list);) {
        char spare[KHO_ADDRESS_SIZE];
        int status = 0;
        snprintf(spare, sizeof spare, "%.*s", (int)list.len, list.item);
        struct connection *connection = connection_open_at(NULL, spare, NULL, SPARE_MS, &status);
        if (connection != NULL)
            notice(NOTICE_WARNING, "spare_taken", json_pack("{s:s}", "spare", spare),
                   "spare node %s belongs to a cluster already, and can't take a lost one's place",
                   spare);
        else if (status != KHO_ENOMAP) /* as it should be */
            notice(NOTICE_WARNING, "spare_away", json_pack("{s:s}", "spare", spare),
                   "spare node %s doesn't answer: %s", spare, kho_strerror(status));
        connection_close(connection);
    }
    return true;
}

/* A node that hangs for a moment, or is started anew, keeps its share. */
static bool give_up_is_late(const struct watch *watch)
{
    uint64_t least = (uint64_t)GIVE_UP_LOOKS * watch->heal.every_ms;
    struct small_text time, every;
    if (least < GIVE_UP_LEAST_MS)
        least = GIVE_UP_LEAST_MS;
    if (watch->give_up_ms == 0 || watch->give_up_ms >= least)
        return true;
    say("--auto-replace takes at least %s where --every is %s: a node that only hangs would be "
        "given up",
        human_seconds((double)least / 1000, &time),
        human_seconds(watch->heal.every_ms / 1000.0, &every));
    return false;
}

int watch_run(const struct args *args)
{
    static struct watch watch; /* a loop that can't be closed may know it until the process ends */
    int code = EXIT_DONE;
    watch.args = args;
    watch.heal.every_ms = EVERY_MS;
    watch.options = (struct kho_repair_options){
        .struct_size = sizeof watch.options,
        .collection = args->word_count > 0 ? args->words[0] : NULL,
        .settle_ms = SETTLE_MS,
    };
    if (!take_pace(args, &watch.options.bytes_per_second) ||
        !args_duration(args, "every", &watch.heal.every_ms) ||
        !args_long_duration(args, "auto-replace", &watch.give_up_ms))
        return EXIT_USAGE;
    if (watch.give_up_ms == 0 && args_text(args, "spare") != NULL) {
        say("--spare is for --auto-replace TIME");
        return EXIT_USAGE;
    }
    if (!give_up_is_late(&watch))
        return EXIT_USAGE;
    notice_open(args_flag(args, "json"));
    signals_ignore();
    if (args_text(args, "spare") != NULL && !look_at_spares(args_text(args, "spare")))
        return EXIT_USAGE;
    watch.connection = watch_open(args, &code);
    if (watch.connection == NULL)
        return code;
    begin(&watch);
    while (!watch.stopping) {
        watch.go = false;
        connection_wait(watch.connection, &watch.go);
        const struct health_node *node = lost(&watch);
        if (!watch.stopping && node != NULL)
            replace_lost(&watch, node);
        else if (!watch.stopping)
            repair(&watch);
    }
    give_back(&watch);
    notice(NOTICE_INFO, "stopped", NULL, "stopped");
    uv_close((uv_handle_t *)&watch.tick, NULL);
    uv_close((uv_handle_t *)&watch.term, NULL);
    uv_close((uv_handle_t *)&watch.interrupt, NULL);
    connection_close(watch.connection);
    health_fini(&watch.health);
    return EXIT_DONE;
}
