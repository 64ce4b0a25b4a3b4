/* main.c: kho-goodput, which runs one trial (trial.h) in virtual time, and prints a line of JSON.
 *
 * The trial offers a load until the queues have settled, and measures the goodput for as long
 * again. It then returns to 60 % of the capacity, and measures the time to recover. */
#include "tests/sim/load/trial.h"

enum { SETTLING_S = 5, RECOVERY_MAX_S = 60, DEFAULT_CAPACITY = 150 };

static const char *const bottleneck_names[BOTTLENECKS] = {[BOTTLENECK_LIMIT] = "limit",
                                                          [BOTTLENECK_DISK] = "disk",
                                                          [BOTTLENECK_CPU] = "cpu",
                                                          [BOTTLENECK_LINK] = "link"};
static const char *const kind_names[LOAD_KINDS] = {[LOAD_GET] = "get",
                                                   [LOAD_PUT] = "put",
                                                   [LOAD_UPDATE] = "update",
                                                   [LOAD_LIST] = "list",
                                                   [LOAD_APPEND] = "append"};

/* The settings that may follow as NAME=NUMBER. */
enum setting { BATCH, VALUE, KEYS, CANCEL_MS, FEED, WORKERS, DISTANCE_MS, SEED, SETTINGS };
static const char *const setting_names[SETTINGS] = {[BATCH] = "batch",
                                                    [VALUE] = "value",
                                                    [KEYS] = "keys",
                                                    [CANCEL_MS] = "cancel_ms",
                                                    [FEED] = "feed",
                                                    [WORKERS] = "workers",
                                                    [DISTANCE_MS] = "distance_ms",
                                                    [SEED] = "seed"};

static _Noreturn void usage(void)
{
    fprintf(stderr,
            "usage: kho-goodput limit|disk|cpu|link get|put|update|list|append CLIENTS DEADLINE_MS "
            "PERCENT [CAPACITY [NAME=NUMBER...]]\n"
            "Offers PERCENT of a capacity of %d calls per second, or of CAPACITY.\n"
            "CLIENTS is at most %d. The settings are:\n"
            "  batch        the records per call\n"
            "  value        the bytes per value\n"
            "  keys         how many keys the puts overwrite\n"
            "  cancel_ms    the time after which a caller cancels its call\n"
            "  feed         1 adds a consumer of the feed\n"
            "  workers      the calls that each client keeps in flight, beside PERCENT\n"
            "  distance_ms  the one-way delay of the network\n"
            "  seed         the seed of the simulation\n",
            DEFAULT_CAPACITY, VNET_CLIENTS_MAX - 2);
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

static void parse_setting(char *text, uint32_t settings[SETTINGS])
{
    char *equals = strchr(text, '=');
    if (equals == NULL)
        usage();
    *equals = '\0';
    settings[parse_name(text, setting_names, SETTINGS)] =
        parse_number(equals + 1, 0, KHO_VALUE_MAX);
}

static void measure(struct trial *trial, uint32_t percent, uint32_t workers)
{
    const struct load_options *options = &trial->load.options;
    uint32_t patience_ms = options->cancel_ms != 0 ? options->cancel_ms : options->deadline_ms;

    /* A client learns only from its own calls, so many clients need longer to settle. */
    uint32_t period_s = SETTLING_S + 2 * patience_ms / 1000 + options->clients / 50;

    load_set_workers(&trial->load, workers);
    uint32_t at_first = trial_offer(trial, percent, period_s);
    uint64_t failed_calls = trial->load.counts.failed;
    uint32_t goodput = trial_offer(trial, percent, period_s);
    failed_calls += trial->load.counts.failed;

    load_set_workers(&trial->load, 0);
    uint32_t recovery_s = trial_recover(trial, RECOVERY_MAX_S);
    printf("{\"first_goodput_percent\": %u, \"goodput_percent\": %u, \"failed_calls\": %llu, "
           "\"recovery_s\": %u, \"recovered\": %s}\n",
           at_first, goodput, (unsigned long long)failed_calls, recovery_s,
           recovery_s < RECOVERY_MAX_S ? "true" : "false");
}

int main(int argc, char **argv)
{
    uint32_t settings[SETTINGS] = {[SEED] = 1};
    if (argc < 6)
        usage();
    for (int i = 7; i < argc; i++)
        parse_setting(argv[i], settings);

    const struct trial_options options = {
        .bottleneck = (enum bottleneck)parse_name(argv[1], bottleneck_names, BOTTLENECKS),
        .kind = (enum load_kind)parse_name(argv[2], kind_names, LOAD_KINDS),
        .clients = parse_number(argv[3], 1, VNET_CLIENTS_MAX - 2),
        .deadline_ms = parse_number(argv[4], 1, 60000),
        .capacity = argc > 6 ? parse_number(argv[6], 2, 100000) : DEFAULT_CAPACITY,
        .seed = settings[SEED]};
    const struct trial_shape shape = {.batch = settings[BATCH],
                                      .value_len = settings[VALUE],
                                      .keys = settings[KEYS],
                                      .cancel_ms = settings[CANCEL_MS]};
    uint32_t percent = parse_number(argv[5], 0, 10000);
    if (shape.batch > LOAD_KEYS)
        usage();

    struct trial *trial = trial_create_shaped(&options, shape);
    if (!trial->sim.failed) {
        vnet_options(trial->cluster->net)->distance_ns = settings[DISTANCE_MS] * SIM_MS;
        if (settings[FEED] != 0)
            trial_add_consumer(trial);
        measure(trial, percent, settings[WORKERS]);
    }

    bool failed = trial->sim.failed;
    if (failed)
        fprintf(stderr, "kho-goodput: %s\n", trial->sim.failure);
    trial_destroy(trial);
    return failed ? 1 : 0;
}
