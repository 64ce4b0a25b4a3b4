/* findings_test.c: tests the conclusions that are drawn from a snapshot's measurements. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/ops/health/downtime.h"
#include "client/ops/health/problems.h"
#include "client/cli/util/member.h"

enum { NOW_MS = 100 * DOWNTIME_GAP_MS };

/* Returns the measurements of a healthy cluster of the nodes a, b and c. */
static json_t *healthy(void)
{
    json_t *snapshot =
        json_pack("{s:s, s:i, s:s, s:i, s:i, s:i, s:[], s:[], s:{s:{s:b}, s:{}}}", "health",
                  "healthy", "taken_at_ms", NOW_MS, "authority", "a", "zones", 3, "replicas", 3,
                  "partitions", 16, "problems", "nodes", "quality", "live", "ok", true, "complete");
    for (const char *name = "abc"; *name != '\0'; name++)
        json_array_append_new(json_object_get(snapshot, "nodes"),
                              json_pack("{s:s#, s:b, s:s, s:s, s:i}", "name", name, 1, "reachable",
                                        true, "state", "up", "version", "0.2.0", "partitions", 16));
    return snapshot;
}

static json_t *node_of(const json_t *snapshot, const char *name)
{
    return member_find(json_object_get(snapshot, "nodes"), "name", name);
}

static json_t *quality_of(const json_t *snapshot, const char *name)
{
    return json_object_get(json_object_get(snapshot, "quality"), name);
}

static void fail_node(json_t *snapshot, const char *name, const char *state, const char *code)
{
    json_object_set_new(snapshot, "health", json_string("degraded"));
    json_object_update_new(node_of(snapshot, name),
                           json_pack("{s:b, s:s, s:s, s:{s:s}}", "reachable", false, "state", state,
                                     "code", code, "cause", "code", code));
}

/* Draws the conclusions, checks them and frees the snapshot. "" stands for null. */
static void expect(json_t *snapshot, const char *health, const char *code, const char *command)
{
    findings_add(snapshot, json_array());
    assert_string_equal(member_text(snapshot, "health"), health);
    assert_string_equal(member_text(json_object_get(snapshot, "next"), "code"), code);
    assert_string_equal(member_text(json_object_get(snapshot, "next"), "command"), command);
    json_decref(snapshot);
}

/* A probe that fails makes the cluster unavailable, but one that did not run does not. */
static void test_probe(void **state)
{
    (void)state;
    json_t *snapshot = healthy();
    json_object_set_new(quality_of(snapshot, "live"), "ok", json_false());
    expect(snapshot, "unavailable", "probe_failed", "");
    snapshot = healthy();
    json_object_set_new(quality_of(snapshot, "live"), "ok", json_null());
    expect(snapshot, "healthy", "", "");
}

/* A rebalance is healthy unless it is blocked, and needs a repair if nothing is being copied. */
static void test_rebalance(void **state)
{
    (void)state;
    json_t *snapshot = healthy();
    json_object_set_new(snapshot, "rebalancing", json_pack("{s:i}", "records_left", 5));
    expect(snapshot, "healthy", "rebalancing", "");
    snapshot = healthy();
    json_object_set_new(snapshot, "rebalancing",
                        json_pack("{s:i, s:b}", "records_left", 5, "idle", true));
    expect(snapshot, "healthy", "rebalancing", "kho repair");
    snapshot = healthy();
    json_object_set_new(snapshot, "rebalancing",
                        json_pack("{s:s, s:s}", "why", "rejects writes", "blocked_node", "b"));
    expect(snapshot, "degraded", "rebalance_blocked", "kho status --why");
}

/* A remedy that changes the map is not suggested while the map authority is down. */
static void test_authority_first(void **state)
{
    (void)state;
    json_t *snapshot = healthy();
    fail_node(snapshot, "b", "error", "EINCARNATION");
    expect(json_deep_copy(snapshot), "degraded", "node_wiped", "kho node readmit b");
    fail_node(snapshot, "a", "unreachable", "EUNAVAILABLE");
    expect(snapshot, "degraded", "node_down", "");
}

/* Draws the conclusions, checks the advice and frees the snapshot. */
static void expect_advice(json_t *snapshot, const char *advice, const char *command)
{
    findings_add(snapshot, json_array());
    assert_string_equal(member_text(json_object_get(snapshot, "next"), "advice"), advice);
    assert_string_equal(member_text(json_object_get(snapshot, "next"), "command"), command);
    json_decref(snapshot);
}

static json_t *with_down(const char *name, const char *cause)
{
    json_t *snapshot = healthy();
    fail_node(snapshot, name, "unreachable", cause);
    return snapshot;
}

/* The advice for a node that is down depends on the cause, on its role and on the cluster. */
static void test_advice_for_down(void **state)
{
    (void)state;
    expect_advice(with_down("a", "ECONNREFUSED"), "start_authority", "");
    expect_advice(with_down("b", "ETIMEDOUT"), "restart_or_replace",
                  "kho node replace b b HOST:PORT");
    json_t *snapshot = with_down("b", "ECONNREFUSED");
    json_object_set_new(node_of(snapshot, "b"), "role", json_string("draining"));
    expect_advice(json_deep_copy(snapshot), "start_or_replace", "kho node replace b b HOST:PORT");
    member_set_count(node_of(snapshot, "b"), "partitions", 0);
    expect_advice(snapshot, "start_or_remove", "kho node remove b");
    snapshot = with_down("b", "ECONNREFUSED");
    json_object_set_new(snapshot, "availability", json_pack("{s:i}", "partitions_unreadable", 1));
    expect_advice(json_deep_copy(snapshot), "start_all", "");
    json_object_set_new(snapshot, "local_dir", json_string("trial"));
    expect_advice(snapshot, "start_local", "kho local start b --dir trial");
}

/* One foreign node has a wrong address. If no other node responds, the cluster was recreated. */
static void test_other_cluster(void **state)
{
    (void)state;
    json_t *snapshot = healthy();
    fail_node(snapshot, "b", "error", "ECLUSTER");
    expect_advice(json_deep_copy(snapshot), "check_node", "");
    fail_node(snapshot, "a", "error", "EINCARNATION");
    fail_node(snapshot, "c", "error", "ECLUSTER");
    expect_advice(snapshot, "other_cluster", "");
}

/* The advice names the zone to enlarge, and what to do if a repair cannot help. */
static void test_advice_details(void **state)
{
    (void)state;
    json_t *snapshot = healthy();
    json_object_set_new(node_of(snapshot, "c"), "zone", json_string("hue"));
    findings_add(snapshot, json_pack("[{s:s, s:s}]", "code", "zones_unequal", "node", "c"));
    assert_string_equal(member_text(json_object_get(snapshot, "next"), "command"),
                        "kho node add NAME HOST:PORT --zone hue");
    json_array_append_new(json_object_get(snapshot, "problems"),
                          findings_problem("damaged", "b", NULL, "Damaged."));
    findings_add_next(snapshot);
    assert_non_null(
        strstr(member_text(json_object_get(snapshot, "next"), "message"), "--accept-loss"));
    json_decref(snapshot);
}

/* Warnings get a next step, but leave the cluster healthy. */
static void test_warnings(void **state)
{
    (void)state;
    json_t *snapshot = healthy();
    json_object_set_new(node_of(snapshot, "c"), "version", json_null());
    expect(snapshot, "healthy", "versions_mixed", "");
    snapshot = healthy();
    json_object_set_new(node_of(snapshot, "c"), "stats",
                        json_pack("{s:i}", "scrub_age", 29 * 86400));
    expect(snapshot, "healthy", "scrub_overdue", "");
    snapshot = healthy();
    member_set_count(quality_of(snapshot, "complete"), "partitions_differing", 2);
    expect(json_deep_copy(snapshot), "healthy", "replicas_differ", "kho repair");
    json_object_set_new(snapshot, "jobs", json_pack("{s:{s:s}}", "repair", "state", "idle"));
    expect(snapshot, "healthy", "", "");
}

/* Returns since when b is down according to a stored observation, which it frees, or 0. */
static uint64_t down_since(uint64_t age_ms, json_t *down)
{
    json_t *snapshot = healthy();
    json_t *stored =
        json_pack("{s:I, s:o}", "seen_at_ms", (json_int_t)(NOW_MS - age_ms), "down", down);
    fail_node(snapshot, "b", "unreachable", "EUNAVAILABLE");
    json_decref(downtime_observe(snapshot, NULL, stored));
    uint64_t since_ms = member_count(node_of(snapshot, "b"), "down_since_at_ms");
    json_decref(stored);
    json_decref(snapshot);
    return since_ms;
}

/* Returns an observation in which b is down since `since_ms`, or up if that is 0. */
static json_t *observation(uint64_t age_ms, uint64_t since_ms)
{
    return json_pack("{s:I, s:o}", "seen_at_ms", (json_int_t)(NOW_MS - age_ms), "down",
                     since_ms != 0 ? json_pack("{s:I}", "b", (json_int_t)since_ms) : json_object());
}

/* Checks since when b is down, whichever of the observations is the stored one. Frees both. */
static void expect_since(json_t *one, json_t *other, uint64_t since_ms)
{
    for (int swap = 0; swap < 2; swap++) {
        json_t *snapshot = healthy();
        fail_node(snapshot, "b", "unreachable", "EUNAVAILABLE");
        json_decref(downtime_observe(snapshot, swap ? one : other, swap ? other : one));
        assert_int_equal(member_count(node_of(snapshot, "b"), "down_since_at_ms"), since_ms);
        json_decref(snapshot);
    }
    json_decref(one);
    json_decref(other);
}

/* A node's downtime is known only if it was seen to begin, and has been observed without gaps. */
static void test_downtime(void **state)
{
    (void)state;
    assert_int_equal(down_since(1000, json_object()), NOW_MS);
    assert_int_equal(down_since(DOWNTIME_GAP_MS, json_pack("{s:i}", "b", 77)), 77);
    assert_int_equal(down_since(DOWNTIME_GAP_MS + 1, json_pack("{s:i}", "b", 77)), 0);
    assert_int_equal(down_since(DOWNTIME_GAP_MS + 1, json_object()), 0);
    assert_int_equal(down_since(1000, json_pack("{s:n}", "b")), 0);
    assert_int_equal(down_since(1000, json_string("malformed")), 0);
    /* Only one of two observers has seen the node return. */
    expect_since(observation(5000, 77), observation(2000, 0), NOW_MS);
    expect_since(observation(5000, 77), observation(1000, NOW_MS - 1500), NOW_MS - 1500);
    expect_since(observation(5000, 0), observation(1000, NOW_MS - 1500), NOW_MS - 1500);
}

/* Returns a healthy snapshot whose list `name` in "security" has one element. Takes ownership of
 * the element, which has begun `age_ms` ago and ends in `left_ms`. */
static json_t *secured(const char *name, json_t *element, json_int_t age_ms, json_int_t left_ms)
{
    json_t *snapshot = healthy();
    json_object_update_new(element, json_pack("{s:I, s:I}", "begins_at_ms", NOW_MS - age_ms,
                                              "ends_at_ms", NOW_MS + left_ms));
    json_object_set_new(snapshot, "security",
                        json_pack("{s:s, s:[o]}", "level", "enforced", name, element));
    return snapshot;
}

static json_t *principal(const char *role, bool is_signer)
{
    return json_pack("{s:s, s:s, s:b}", "role", role, "name", "lan", "is_signer", is_signer);
}

/* A certificate is due in the last fifth of its life, and a grant in its last 14 days. */
static void test_endings(void **state)
{
    const json_int_t notice_ms = INT64_C(14) * 86400 * 1000;
    (void)state;
    expect(secured("principals", principal("service", false), 4000, 1001), "healthy", "", "");
    expect(secured("principals", principal("service", false), 4000, 1000), "healthy",
           "certificate_expiring", "kho cert issue service lan --ca DIR --renew");
    expect(secured("principals", principal("admin", true), 4000, 1001), "healthy", "", "");
    expect(secured("principals", principal("admin", true), 4000, -1), "healthy", "signer_expiring",
           "kho cluster sign");
    expect(secured("grants", json_pack("{s:s}", "service", "tax"), 0, notice_ms + 1), "healthy", "",
           "");
    expect(secured("grants", json_pack("{s:s}", "service", "tax"), 0, notice_ms), "healthy",
           "grant_ending", "kho grant ls tax");
}

/* Returns a secured cluster with an auditor. Each node is encrypted, and node b has one more
 * statistic. */
static json_t *audited(const char *stat, int value)
{
    json_t *snapshot = healthy(), *node;
    size_t i;
    json_object_set_new(snapshot, "security",
                        json_pack("{s:{s:[s]}, s:{s:i}}", "audit", "auditors", "lan", "encryption",
                                  "encrypted_nodes", 2));
    json_array_foreach (json_object_get(snapshot, "nodes"), i, node)
        json_object_set_new(node, "stats",
                            json_pack("{s:i, s:i}", "encrypted", 1, "audit_limit_bytes", 100));
    json_object_set_new(json_object_get(node_of(snapshot, "b"), "stats"), stat,
                        json_integer(value));
    return snapshot;
}

/* The audit log, encryption and erasure cause warnings, which leave the cluster healthy. */
static void test_privacy(void **state)
{
    (void)state;
    expect(audited("audit_backlog_bytes", 24), "healthy", "", "");
    expect(audited("audit_backlog_bytes", 25), "healthy", "audit_backlog", "kho auditor ls");
    expect(audited("erasure_pending_bytes", 1), "healthy", "", "");
    expect(audited("erasure_overdue", 1), "healthy", "erasure_overdue", "");
    expect(audited("old_key_files", 1), "healthy", "key_rotating", "");
}

/* A node that is refused for its certificate is not one to replace. */
static void test_expired_node(void **state)
{
    (void)state;
    json_t *snapshot = healthy();
    fail_node(snapshot, "b", "unreachable", "ENODEEXPIRED");
    expect(snapshot, "degraded", "node_down", "kho cert issue node b --ca DIR --renew");
    snapshot = healthy();
    fail_node(snapshot, "b", "unreachable", "ENODENAME");
    expect(snapshot, "degraded", "node_down", "");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_probe),           cmocka_unit_test(test_rebalance),
        cmocka_unit_test(test_authority_first), cmocka_unit_test(test_warnings),
        cmocka_unit_test(test_downtime),        cmocka_unit_test(test_advice_for_down),
        cmocka_unit_test(test_other_cluster),   cmocka_unit_test(test_advice_details),
        cmocka_unit_test(test_endings),         cmocka_unit_test(test_expired_node),
        cmocka_unit_test(test_privacy),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
