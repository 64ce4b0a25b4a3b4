/* main.c: kho-goodput, which runs one trial (trial.h) in virtual time, and prints a line of JSON.
 *
 * The trial offers a load until the queues have settled, and measures the goodput for as long
 * again. It then returns to 60 % of the capacity, and measures the time to recover. */
#include "tests/sim/load/trial.h"

enum { SETTLING_S = 5, RECOVERY_MAX_S = 60, DEFAULT_CAPACITY = 150 };

static const char *const bottleneck_names[BOTTLENECKS] = {
    [BOTTLENECK_LIMIT] = "limit", [BOTTLENECK_DISK] = "disk", [BOTTLENECK_CPU] = "cpu"};
static const char *const kind_names[LOAD_KINDS] = {
    [LOAD_GET] = "get", [LOAD_PUT] = "put", [LOAD_UPDATE] = "update", [LOAD_LIST] = "list"};

static _Noreturn void usage(void)
{
    fprintf(stderr,
            "usage: kho-goodput limit|disk|cpu get|put|update|list CLIENTS DEADLINE_MS PERCENT "
            "[CAPACITY]\n"
            "Offers PERCENT of a capacity of %d calls per second, or of CAPACITY (from 10).\n"
            "CLIENTS is at most %d.\n",
            DEFAULT_CAPACITY, VNET_CLIENTS_MAX - 1);
    exit(2);
}

static uint32_t parse_name(const char *text, const char *const *names, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        if (strcmp(text, names[i]) == 0)
            return i;
    usage();
}

static uint32_t parse_number(const char *text, uint32_t least, uint32_t most)
{
    char *end;
    unsigned long number = strtoul(text, &end, 10);
    if (*end != '\0' || number < least || number > most)
        usage();
    return (uint32_t)number;
}

int main(int argc, char **argv)
{
    if (argc != 6 && argc != 7)
        usage();
    const struct trial_options options = {
        .bottleneck = (enum bottleneck)parse_name(argv[1], bottleneck_names, BOTTLENECKS),
        .kind = (enum load_kind)parse_name(argv[2], kind_names, LOAD_KINDS),
        .clients = parse_number(argv[3], 1, VNET_CLIENTS_MAX - 1),
        .deadline_ms = parse_number(argv[4], 1, 60000),
        .capacity = argc == 7 ? parse_number(argv[6], 10, 100000) : DEFAULT_CAPACITY,
        .seed = 1};
    uint32_t percent = parse_number(argv[5], 1, 10000);

    /* A client learns only from its own calls, so many clients need longer to settle. */
    uint32_t period_s = SETTLING_S + 2 * options.deadline_ms / 1000 + options.clients / 50;

    struct trial *trial = trial_create(&options);
    if (!trial->sim.failed) {
        uint32_t at_first = trial_offer(trial, percent, period_s);
        uint32_t goodput = trial_offer(trial, percent, period_s);
        uint32_t recovery_s = trial_recover(trial, RECOVERY_MAX_S);
        printf("{\"first_goodput_percent\": %u, \"goodput_percent\": %u, \"recovery_s\": %u, "
               "\"recovered\": %s}\n",
               at_first, goodput, recovery_s, recovery_s < RECOVERY_MAX_S ? "true" : "false");
    }

    bool failed = trial->sim.failed;
    if (failed)
        fprintf(stderr, "kho-goodput: %s\n", trial->sim.failure);
    trial_destroy(trial);
    return failed ? 1 : 0;
}
