/* overload_report_test.c: the nodes report a lasting overload with its service and its resource,
 * but neither a surge nor a bulk job (node/rpc/overload.h). All times are virtual. */
#include "tests/scenario/lib/story.h"

#include "client/lib/base/context.h"
#include "tests/sim/load/trial.h"

enum { CAPACITY = 100, SHORT_MS = 1000, LONG_MS = 10000, LASTING_S = 55, NONE = 0 };

static const enum kho_resource resources[BOTTLENECKS] = {[BOTTLENECK_LIMIT] = KHO_RESOURCE_LIMIT,
                                                         [BOTTLENECK_DISK] = KHO_RESOURCE_DISK,
                                                         [BOTTLENECK_CPU] = KHO_RESOURCE_CPU};

static struct trial *begin(enum bottleneck bottleneck, enum load_kind kind, uint32_t clients,
                           uint32_t deadline_ms)
{
    struct trial *t =
        trial_create(&(struct trial_options){bottleneck, kind, clients, deadline_ms, CAPACITY, 1});
    if (t->sim.failed)
        fail_msg("%s", t->sim.failure);
    return t;
}

static void end(struct trial *t)
{
    if (t->sim.failed)
        fail_msg("%s", t->sim.failure);
    trial_destroy(t);
}

/* Returns a bit for each resource that the admin sees as overloaded, which must be by the service.
 */
static unsigned reported(struct trial *t)
{
    struct call_result call = {0};
    unsigned found = 0;
    assert_int_equal(submit_principals(&call, t->admin, 0), 0);
    assert_true(call_result_wait(&call, t->admin, 60 * SIM_S));
    assert_int_equal(call.status, 0);

    for (const struct kho_principal *who = call.principals; who < call.principals + call.count;
         who++) {
        for (unsigned resource = 0; resource < KHO_RESOURCES; resource++) {
            const struct kho_overload *overload = &who->overloads[resource];
            if (overload->shards == 0)
                continue;
            assert_string_equal(who->name, CLUSTER_SERVICE);
            assert_true(overload->seconds >= 45 && overload->node[0] != '\0');
            found |= 1u << resource;
        }
    }
    call_result_fini(&call);
    return found;
}

/* A surge of half a minute is not reported. If it goes on, it is, until the load has fallen. */
static void expect_report(enum bottleneck bottleneck, enum load_kind kind, uint32_t clients,
                          uint32_t deadline_ms)
{
    struct trial *t = begin(bottleneck, kind, clients, deadline_ms);
    trial_offer(t, 200, 30);
    assert_int_equal(reported(t), NONE);

    trial_offer(t, 200, LASTING_S - 30);
    assert_int_equal(reported(t), 1u << resources[bottleneck]);

    trial_offer(t, 30, 25);
    assert_int_equal(reported(t), NONE);
    end(t);
}

static void test_limit(void **state)
{
    (void)state;
    expect_report(BOTTLENECK_LIMIT, LOAD_GET, 4, LONG_MS);
}

static void test_reads_from_the_disk(void **state)
{
    (void)state;
    expect_report(BOTTLENECK_DISK, LOAD_GET, 4, SHORT_MS);
}

static void test_writes_to_the_disk(void **state)
{
    (void)state;
    expect_report(BOTTLENECK_DISK, LOAD_PUT, 4, SHORT_MS);
}

/* Here the clients hold their calls back, and no request is shed. */
static void test_cpu(void **state)
{
    (void)state;
    expect_report(BOTTLENECK_CPU, LOAD_PUT, 4, SHORT_MS);
}

/* A light service shares the overloaded CPU, but is not named as the cause. */
static void test_bystander_is_not_named(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_CPU, LOAD_PUT, 4, SHORT_MS);
    trial_add_bystander(t);
    trial_offer(t, 200, LASTING_S);
    assert_int_equal(reported(t), 1u << KHO_RESOURCE_CPU);
    end(t);
}

/* A service that uses 60 % of a resource overloads nothing. Nor does a tool that takes all of it,
 * even with the service's certificate. */
static void test_ordinary_work(void **state)
{
    (void)state;
    for (enum bottleneck bottleneck = 0; bottleneck <= BOTTLENECK_CPU; bottleneck++) {
        struct trial *t = begin(bottleneck, LOAD_PUT, 2, LONG_MS);
        trial_offer(t, 60, LASTING_S);
        assert_int_equal(reported(t), NONE);

        /* The first client reconnects as a tool, and the other goes on with a light load. */
        struct load import;
        t->cluster->clients[0].client->is_tool = true;
        for (uint32_t node = 0; node < t->cluster->options.nodes; node++)
            vnet_break_node(t->cluster->net, node);
        t->load.options.first_client = t->load.options.clients = 1;
        load_init(&import, t->cluster,
                  &(struct load_options){.kind = LOAD_PUT,
                                         .clients = 1,
                                         .deadline_ms = LONG_MS,
                                         .value_len = t->load.options.value_len,
                                         .calls_max = 64});
        load_set_rate(&import, 2 * CAPACITY);

        /* Under a shared limit, the service itself would be throttled. */
        trial_offer(t, bottleneck == BOTTLENECK_LIMIT ? 0 : 15, LASTING_S);
        assert_true(import.counts.good > LASTING_S * CAPACITY / 2);
        assert_int_equal(reported(t), NONE);
        end(t);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_limit),
        cmocka_unit_test(test_reads_from_the_disk),
        cmocka_unit_test(test_writes_to_the_disk),
        cmocka_unit_test(test_cpu),
        cmocka_unit_test(test_bystander_is_not_named),
        cmocka_unit_test(test_ordinary_work),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
