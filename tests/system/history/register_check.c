/* register_check.c: runs the simulator's search for a linearization on the history of one register,
 * which has conditions on values but no versions. The tests of the S3 gateway use it.
 *
 * Each line of the standard input is an operation, and an empty line ends a register's history:
 *
 *    KIND VALUE CONDITION BEGUN_NS ENDED_NS
 *
 * KIND is "read", "write", or "doubt" for a write in doubt. The VALUE 0 is no record, and a read
 * of -1 has found some record. CONDITION is the value that a write requires, or -1 if it has none.
 * For each history, the program prints "ok", "violated" or "gave up". */
#include "tests/sim/check/history.h"

#include <inttypes.h>
#include <stdio.h>

static struct history_op op_parse(const char *line)
{
    char kind[8];
    int64_t value, condition;
    struct history_op op = {0};
    int fields = sscanf(line, "%7s %" SCNd64 " %" SCNd64 " %" SCNu64 " %" SCNu64, kind, &value,
                        &condition, &op.begun_ns, &op.ended_ns);
    KHO_ASSERT(fields == 5);
    op.kind = strcmp(kind, "read") == 0 ? HISTORY_READ : HISTORY_WRITE;
    op.result = strcmp(kind, "doubt") == 0 ? HISTORY_IN_DOUBT : HISTORY_OK;
    op.ended_ns = op.result == HISTORY_IN_DOUBT ? UINT64_MAX : op.ended_ns;
    op.value = value < 0 ? HISTORY_SOME_VALUE : (uint64_t)value;
    op.condition = condition < 0 ? KHO_ALWAYS : condition == 0 ? KHO_IF_ABSENT : KHO_IF_VERSION;
    op.if_value = condition > 0 ? (uint64_t)condition : 0;
    return op;
}

int main(void)
{
    static const char *const verdicts[] = {
        [CHECK_OK] = "ok", [CHECK_VIOLATED] = "violated", [CHECK_GAVE_UP] = "gave up"};
    static struct history_op ops[1 << 16];
    size_t count = 0;
    char line[128];
    while (fgets(line, sizeof line, stdin) != NULL) {
        if (line[0] == '\n') {
            puts(verdicts[check_linearizable(ops, count)]);
            count = 0;
        } else {
            KHO_ASSERT(count < KHO_COUNT_OF(ops));
            ops[count++] = op_parse(line);
        }
    }
    return count == 0 ? 0 : 2;
}
