/* client_load.c: samples the clients' load (client_load.h). Nothing here can fail. */
#include "node/store/maintenance/client_load.h"

#include <internal/base/quantities.h>

#include "node/base/env.h"

static const uint64_t SAMPLE_NS = SECOND_NS;
enum {
    LASTING_S = 3600,
    BUSY_RECORDS_PER_S = 5000,
    IDLE_RECORDS_PER_S = 100,
    QUIET_BYTES_PER_S = 65536
};

/* Raises the estimates as soon as the requests since the last sample exceed a threshold. Otherwise
 * compaction would keep its full rate during a burst, until the next sample. */
static void notice_rise(struct client_load *load, struct client_totals totals, struct kho_now now)
{
    /* A shard that has just started cannot know yet whether its clients are quiet. */
    uint64_t written_bytes = totals.written_bytes - load->sampled.written_bytes;
    if (written_bytes > QUIET_BYTES_PER_S || load->quiet_from_ns == 0)
        load->quiet_from_ns = now.mono_ns + CLIENT_LOAD_PAUSE_NS;

    uint64_t records = totals.records - load->sampled.records;
    load->busy |= records > BUSY_RECORDS_PER_S;
    load->idle &= records < IDLE_RECORDS_PER_S;
}

static void sample(struct client_load *load, struct client_totals totals, struct kho_now now)
{
    double seconds = (double)(now.mono_ns - load->sampled_ns) / 1e9;
    double rate = (double)(totals.records - load->sampled.records) / seconds;
    load->busy = rate > BUSY_RECORDS_PER_S;
    load->idle = rate < IDLE_RECORDS_PER_S;
    if (!load->idle || load->sampled_ns == 0)
        load->active_ns = now.mono_ns;

    /* This falls only gradually, so that a short pause in the load does not restart the wait. */
    if (load->busy || now.mono_ns < load->quiet_from_ns)
        load->loaded_s += load->loaded_s < 2 * LASTING_S;
    else
        load->loaded_s -= load->loaded_s > 0;

    if (totals.written_records != load->sampled.written_records)
        load->writing_until_ns = now.mono_ns + CLIENT_LOAD_PAUSE_NS;
    load->write_rate =
        (uint64_t)((double)(totals.written_bytes - load->sampled.written_bytes) / seconds);

    load->sampled = totals;
    load->sampled_ns = now.mono_ns;
}

bool client_load_step(struct client_load *load, struct client_totals totals, struct kho_now now)
{
    bool is_due = now.mono_ns >= client_load_deadline(load);
    if (is_due)
        sample(load, totals, now);
    notice_rise(load, totals, now);
    return is_due;
}

uint64_t client_load_deadline(const struct client_load *load)
{
    return env_next_check_ns(load->sampled_ns, SAMPLE_NS);
}

bool client_load_is_lasting(const struct client_load *load)
{
    return load->loaded_s >= LASTING_S;
}
