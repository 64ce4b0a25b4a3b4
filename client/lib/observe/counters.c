/* counters.c: owns the counting of ended calls, and the names of all counters.
 *
 * Counting a call takes two additions per record and a few per call. Names and percentiles are
 * computed only when the counters are read. Nothing here allocates or can fail. */
#include "client/lib/observe/counters.h"

#include "client/lib/rpc/cause.h"

/* --- Counting --------------------------------------------------------------------------------- */

static bool verb_writes(enum client_verb verb)
{
    return verb <= CLIENT_APPEND;
}

static enum read_outcome read_outcome_of(int status)
{
    return status == 0 ? READ_FOUND : status == KHO_ENOTFOUND ? READ_NOT_FOUND : READ_FAILED;
}

static void counters_add_call(struct client *client, const struct call *call, struct kho_now now)
{
    struct verb_observations *verb = &client->observed.verbs[call->done.verb - CLIENT_PUT];
    /* A call that is submitted during a step may have a later time than the step. */
    uint64_t took_ns = now.mono_ns - kho_min(call->started_ns, now.mono_ns);
    verb->calls++;
    verb->latency_sum_us += took_ns / 1000;
    latency_window_add(&verb->latency, took_ns, now.mono_ns);
    bool write = verb_writes(call->done.verb);
    for (size_t i = 0; i < call->done.records.count; i++) {
        const struct kho_result *result = &call->done.records.results[i];
        verb->records[write ? (size_t)result->outcome : (size_t)read_outcome_of(result->status)]++;
        client->observed.in_doubt.count += result->outcome == KHO_IN_DOUBT;
    }
}

void counters_add_ended_calls(struct client *client, struct kho_now now)
{
    QUEUE_FOREACH (link, &client->ended) {
        const struct call *call = KHO_CONTAINER_OF(link, struct call, link);
        if (call->done.verb <= CLIENT_STAT)
            counters_add_call(client, call, now);
    }
}

/* --- Reading ---------------------------------------------------------------------------------- */

struct counter_list {
    struct kho_counter *counters;
    size_t capacity;
    size_t count; /* includes the counters that did not fit */
};

static void list_add(struct counter_list *list, const char *prefix, const char *name,
                     uint64_t value)
{
    if (list->count++ >= list->capacity)
        return;
    struct kho_counter *counter = &list->counters[list->count - 1];
    *counter = (struct kho_counter){.value = value};
    snprintf(counter->name, sizeof counter->name, "%s%s", prefix, name);
}

static uint64_t percentile_us(const struct latency_window *window, uint32_t percent,
                              struct kho_now now)
{
    return latency_window_percentile(window, percent, now.mono_ns) / 1000;
}

static void list_add_verb(struct counter_list *list, const struct client *client,
                          enum client_verb verb, const char *prefix, struct kho_now now)
{
    static const char *const write_outcomes[RECORD_OUTCOMES] = {
        [KHO_APPLIED] = "applied", [KHO_NOT_APPLIED] = "not_applied", [KHO_IN_DOUBT] = "in_doubt"};
    static const char *const read_outcomes[RECORD_OUTCOMES] = {
        [READ_FOUND] = "found", [READ_NOT_FOUND] = "not_found", [READ_FAILED] = "failed"};
    const char *const *outcomes = verb_writes(verb) ? write_outcomes : read_outcomes;
    const struct verb_observations *observed = &client->observed.verbs[verb - CLIENT_PUT];
    list_add(list, prefix, "calls", observed->calls);
    for (size_t i = 0; i < RECORD_OUTCOMES; i++)
        list_add(list, prefix, outcomes[i], observed->records[i]);
    list_add(list, prefix, "latency_sum_us", observed->latency_sum_us);
    list_add(list, prefix, "latency_p50_us", percentile_us(&observed->latency, 50, now));
    list_add(list, prefix, "latency_p99_us", percentile_us(&observed->latency, 99, now));
    list_add(list, prefix, "latency_max_us", percentile_us(&observed->latency, 100, now));
}

static void list_add_node(struct counter_list *list, const struct client *client,
                          const struct endpoint *endpoint, struct kho_now now)
{
    const struct node_observations *observed = &endpoint->observed;
    const struct incident *incidents = observed->incidents;
    char prefix[sizeof "node.." + sizeof endpoint->name];
    snprintf(prefix, sizeof prefix, "node.%s.", endpoint->name);
    list_add(list, prefix, "connected", endpoint_connected(endpoint));
    list_add(list, prefix, "unreachable", endpoint_unavailable_cause(client, endpoint) != 0);
    list_add(list, prefix, "reconnects", observed->reconnects);
    list_add(list, prefix, "read_p99_us", percentile_us(&observed->read_latency, 99, now));
    list_add(list, prefix, "writes_refused",
             incidents[NODE_FULL].count + incidents[NODE_NO_SPACE].count +
                 incidents[NODE_READ_ONLY].count);
    list_add(list, prefix, "damaged_responses", incidents[NODE_DAMAGED].count);
}

size_t client_counters(const struct client *client, struct kho_counter *ret_counters,
                       size_t capacity, struct kho_now now)
{
    struct counter_list list = {.counters = ret_counters, .capacity = capacity};
    list_add_verb(&list, client, CLIENT_PUT, "put.", now);
    list_add_verb(&list, client, CLIENT_DEL, "delete.", now);
    list_add_verb(&list, client, CLIENT_APPEND, "append.", now);
    list_add_verb(&list, client, CLIENT_GET, "get.", now);
    list_add_verb(&list, client, CLIENT_STAT, "stat.", now);

    list_add(&list, "", "hedges", client->observed.hedges);
    list_add(&list, "cas.", "conflicts", client->observed.cas_conflicts);
    list_add(&list, "cas.", "retries", client->observed.cas_retries);
    list_add(&list, "cas.", "rewrites", client->observed.cas_rewrites);
    list_add(&list, "", "inflight_bytes", client->inflight_bytes);
    list_add(&list, "", "retained_bytes", client->retained_bytes);
    list_add(&list, "", "writes_abandoned", client->observed.abandoned.count);

    list_add(&list, "overload.", "held", client->observed.held);
    list_add(&list, "overload.", "shed", client->observed.shed);

    list_add(&list, "feed.", "rounds", client->observed.feed.rounds);
    list_add(&list, "feed.", "changes", client->observed.feed.changes);
    list_add(&list, "feed.", "settled", client->observed.feed.settled);
    list_add(&list, "feed.", "failed_pages", client->observed.feed.failed_pages);
    list_add(&list, "map.", "epoch", client->map.epoch);

    for (uint32_t i = 0; i < client->endpoint_count; i++)
        list_add_node(&list, client, client->endpoints[i], now);
    return list.count;
}
