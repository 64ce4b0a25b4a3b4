/* mapchange_operations.c: the steps of puts and gets in the model of mapchange.c. */
#include "tests/model/mapchange.h"

static const char *const op_names[OPS] = {"put X", "put Y", "get 1", "get 2"};

static void responses_reset(struct state *s, uint32_t op)
{
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].reported_version[op] = 0;
}

static void send_to_all(struct state *s, uint32_t op)
{
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].write_state[op] =
            is_member(s, &s->nodes[i], s->ops[op].map) ? IN_TRANSIT : NOT_SENT;
}

static void op_complete(struct state *s, uint32_t op, uint8_t version)
{
    s->ops[op].phase = DONE;
    if (!is_put(op) && version < s->ops[op].required_version)
        s->violation = STALE_READ;
    s->newest_version = (uint8_t)kho_max(s->newest_version, version);
    responses_reset(s, op);
}

static void put_chooses_version(struct search *search, const struct state *s, uint32_t op,
                                uint8_t highest)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    /* The new counter follows the clock, so it may be any value above the highest reported one.
     * More than one value is tried only if there is a second put, because only their order
     * matters. */
    for (uint32_t increment = 1;
         increment <= bounds->puts && highest / PUTS + increment <= COUNTER_MAX; increment++) {
        struct state next = *s;
        struct op *put = &next.ops[op];
        put->phase = WRITING;
        put->version = (uint8_t)((highest / PUTS + increment) * PUTS + op);
        if (put->version <= put->required_version)
            next.violation = VERSION_TOO_LOW;
        put->required_version = 0;
        responses_reset(&next, op);
        send_to_all(&next, op);
        search_step(search, &next, "%s chooses version %d under the %s map", op_names[op],
                    put->version, map_names[put->map]);
    }
}

static void get_chooses_version(struct search *search, const struct state *s, uint32_t op,
                                uint8_t highest, uint32_t voters)
{
    struct state next = *s;
    uint32_t agree = 0;
    next.ops[op].version = highest;
    send_to_all(&next, op);
    for (uint32_t i = 0; i < NODES; i++) {
        if ((voters >> i & 1) == 0 || s->nodes[i].reported_version[op] != highest + 1)
            continue;
        agree |= 1u << i;
        next.nodes[i].write_state[op] = ACKED;
    }
    if (highest == 0 ||
        is_quorum(s, agree, s->ops[op].map, search_enabled(search, JOINT_WRITE_BACK))) {
        for (uint32_t i = 0; i < NODES; i++)
            next.nodes[i].write_state[op] = NOT_SENT;
        op_complete(&next, op, highest);
        search_step(search, &next,
                    "%s returns version %d under the %s map; it must return %d or newer",
                    op_names[op], highest, map_names[s->ops[op].map], s->ops[op].required_version);
        return;
    }
    next.ops[op].phase = WRITING;
    responses_reset(&next, op);
    search_step(search, &next, "%s writes version %d back", op_names[op], highest);
}

/* Ends the query phase if the responses contain a quorum. The search explores one step for each
 * minimal quorum among the responses, and one that uses all responses. */
static void query_completes(struct search *search, const struct state *s, uint32_t op)
{
    bool in_both = search_enabled(search, is_put(op) ? JOINT_QUERY : JOINT_READ);
    uint32_t map = s->ops[op].map, responders = 0;
    for (uint32_t i = 0; i < NODES; i++)
        responders |= (uint32_t)(s->nodes[i].reported_version[op] != 0) << i;
    for (uint32_t voters = responders; voters != 0; voters = (voters - 1) & responders) {
        bool minimal = true;
        uint8_t highest = 0;
        if (!is_quorum(s, voters, map, in_both))
            continue;
        for (uint32_t i = 0; i < NODES; i++) {
            if ((voters >> i & 1) == 0)
                continue;
            minimal &= !is_quorum(s, voters & ~(1u << i), map, in_both);
            highest = (uint8_t)kho_max(highest, s->nodes[i].reported_version[op]);
        }
        if (!minimal && voters != responders)
            continue;
        if (is_put(op))
            put_chooses_version(search, s, op, highest - 1);
        else
            get_chooses_version(search, s, op, highest - 1, voters);
    }
}

static void query_steps(struct search *search, const struct state *s, uint32_t op)
{
    for (uint32_t i = 0; i < NODES; i++) {
        struct state next = *s;
        const struct node *node = &s->nodes[i];
        if (node->reported_version[op] != 0 || node->damaged ||
            !is_member(s, node, s->ops[op].map) || !serves(search, node, s->ops[op].map))
            continue;
        next.nodes[i].reported_version[op] = node->version + 1;
        search_step(search, &next, "n%d responds to %s with version %d", s->node_names[i],
                    op_names[op], node->version);
    }
    query_completes(search, s, op);
}

static bool in_flight(const struct state *s)
{
    for (uint32_t i = 0; i < NODES; i++)
        for (uint32_t op = 0; op < OPS; op++)
            if (s->nodes[i].write_state[op] == IN_FLIGHT ||
                (is_put(op) && s->nodes[i].delayed_write[op] == ABANDONED_COMMIT))
                return true;
    return false;
}

/* A write of the operation's current epoch arrives at node i, or its commit becomes durable. */
static void message_steps(struct search *search, const struct state *s, uint32_t op, uint32_t i)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    const struct op *current = &s->ops[op];
    struct state next = *s;
    struct node *node = &next.nodes[i];
    if (node->write_state[op] == IN_TRANSIT && serves(search, node, current->map)) {
        bool deferred =
            bounds->commit_in_flight && current->version > node->version && !in_flight(s);
        node->write_state[op] = deferred ? IN_FLIGHT : ACKED;
        if (!deferred)
            node_store(node, current->version);
        search_step(search, &next, "n%d %s version %d of %s under the %s map", s->node_names[i],
                    deferred ? "accepts" : "stores and acknowledges", current->version,
                    op_names[op], map_names[current->map]);
    } else if (node->write_state[op] == IN_FLIGHT) {
        bool map_changed =
            epochs[node->map] > epochs[current->map] && search_enabled(search, LATE_NOT_ACKED);
        node_store(node, current->version);
        node->write_state[op] = map_changed ? NOT_SENT : ACKED;
        search_step(search, &next, "n%d: version %d is durable, and %s", s->node_names[i],
                    current->version,
                    map_changed ? "not acknowledged, because the map has changed" : "acknowledged");
    }
}

/* A write that was sent before the operation restarted arrives late. */
static void delayed_write_steps(struct search *search, const struct state *s, uint32_t op,
                                uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    uint8_t delayed_write = node->delayed_write[op];
    if (delayed_write == 0 ||
        (delayed_write != ABANDONED_COMMIT && !serves(search, node, delayed_write - 1u)))
        return;
    node->delayed_write[op] = 0;
    node_store(node, s->ops[op].version);
    search_step(search, &next, "n%d stores version %d of %s from an older message",
                s->node_names[i], s->ops[op].version, op_names[op]);
}

static void writing_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct op *current = &s->ops[op];
    uint32_t acks = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        message_steps(search, s, op, i);
        acks |= (uint32_t)(s->nodes[i].write_state[op] == ACKED) << i;
    }
    if (current->phase == WRITING &&
        is_quorum(s, acks, current->map,
                  search_enabled(search, is_put(op) ? JOINT_WRITE : JOINT_WRITE_BACK))) {
        struct state next = *s;
        op_complete(&next, op, current->version);
        search_step(search, &next, "%s ends with version %d under the %s map", op_names[op],
                    current->version, map_names[current->map]);
    }
}

/* Restarts an operation. Its responses and acknowledgements no longer count, but a put keeps its
 * version. */
static void op_reset(struct state *s, uint32_t op)
{
    bool resend = is_put(op) && s->ops[op].phase == WRITING;
    responses_reset(s, op);
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].write_state[op] = NOT_SENT;
    if (resend)
        send_to_all(s, op);
    else
        s->ops[op].phase = QUERYING;
}

static void op_restart_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct op *current = &s->ops[op];
    const struct mapchange_bounds *bounds = search_bounds(search);
    for (uint32_t map = OLD_ALONE; map < MAPS; map++) {
        struct state next = *s;
        if (!is_committed(s, map) || epochs[map] == epochs[current->map] ||
            (epochs[map] < epochs[current->map] && !bounds->older_maps))
            continue;
        for (uint32_t i = 0; is_put(op) && i < NODES; i++) {
            struct node *node = &next.nodes[i];
            bool supersedes = node->delayed_write[op] == 0 ||
                              node->delayed_write[op] == ABANDONED_COMMIT ||
                              epochs[current->map] >= epochs[node->delayed_write[op] - 1];
            if (node->write_state[op] == IN_FLIGHT)
                node->delayed_write[op] = ABANDONED_COMMIT;
            else if (node->write_state[op] == IN_TRANSIT &&
                     node->delayed_write[op] != ABANDONED_COMMIT && supersedes)
                node->delayed_write[op] = current->map + 1;
        }
        next.ops[op].map = (uint8_t)map;
        if (search_enabled(search, COUNT_IN_EPOCH))
            op_reset(&next, op);
        else
            for (uint32_t i = 0; i < NODES && current->phase == WRITING; i++)
                if (is_member(s, &s->nodes[i], map) && s->nodes[i].write_state[op] == NOT_SENT)
                    next.nodes[i].write_state[op] = IN_TRANSIT;
        search_step(search, &next, "%s restarts under the %s map", op_names[op], map_names[map]);
    }
}

/* Starts a put without a version query, to save states. This is used only if it is the only put and
 * the key is absent, so that the query would find no version. */
static void op_begin_without_query(struct state *s, uint32_t op)
{
    s->ops[op].phase = WRITING;
    s->ops[op].version = PUTS;
    s->ops[op].required_version = 0;
    send_to_all(s, op);
}

void mapchange_op_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    uint8_t phase = s->ops[op].phase;
    if (is_put(op) ? op >= bounds->puts : op - PUTS >= bounds->gets)
        return;
    bool waits_for_first_get = op == PUTS + 1 && s->ops[PUTS].phase != DONE;
    for (uint32_t map = 0; phase == IDLE && !waits_for_first_get && map < MAPS; map++) {
        struct state next = *s;
        if (!is_committed(s, map))
            continue;
        next.ops[op] = (struct op){
            .phase = QUERYING, .required_version = s->newest_version, .map = (uint8_t)map};
        if (is_put(op) && bounds->puts == 1 && !bounds->preloaded)
            op_begin_without_query(&next, op);
        search_step(search, &next, "%s begins under the %s map", op_names[op], map_names[map]);
    }
    if (phase == QUERYING)
        query_steps(search, s, op);
    if (phase == WRITING || phase == DONE)
        writing_steps(search, s, op);
    for (uint32_t i = 0; is_put(op) && i < NODES; i++)
        delayed_write_steps(search, s, op, i);
    if (phase == QUERYING || phase == WRITING)
        op_restart_steps(search, s, op);
}
