/* scan.c: fetches one page of a scan after the other (scan.h). */
#include "bench/sustained/scan.h"

#include <stdlib.h>

#include <uv.h>

struct check {
    const struct records *records;
    struct tally *tally;
    bool *found; /* indexed by the record's number */
    bool done;

    uint64_t began_ns; /* of the page in flight */
    bool page_ended;
    int page_status;
};

static enum verdict judge(struct check *check, const struct kho_result *result)
{
    uint32_t number;
    if (!records_number(check->records, result, &number) || check->found[number])
        return VERDICT_WRONG;

    uint32_t revision = check->records->revisions[number].acknowledged;
    check->found[number] = true;
    return records_judge(check->records, number, result, &revision);
}

static void on_page(struct kho *client, int status, const struct kho_result *results, size_t count,
                    int done, void *arg)
{
    struct check *check = arg;
    (void)client;

    check->page_ended = true;
    check->page_status = status;
    check->done = status == 0 && done;
    run_count_call(&check->tally->calls[CALL_PAGE], check->began_ns, count, status);

    /* A damaged record comes without its key, so it is counted with the omitted ones. */
    for (size_t i = 0; i < count; i++)
        if (results[i].status == 0)
            check->tally->verdicts[judge(check, &results[i])]++;
}

static void read_page(struct check *check, struct kho *client, struct kho_scan *scan)
{
    check->began_ns = uv_hrtime();
    check->page_ended = false;
    run_require(kho_scan_next(client, scan, 0, on_page, check, NULL), "ask for a page");
    while (!check->page_ended)
        uv_run(uv_default_loop(), UV_RUN_ONCE);

    if (check->page_status != 0)
        uv_sleep(RUN_RETRY_MS);
}

void scan_check_all(struct run *run, unsigned index)
{
    const struct records *records = run->records;
    struct check check = {.records = records, .tally = &run->tallies[index]};
    check.found = run_allocate(records->count, sizeof(bool));

    struct kho *client = run_connect(check.tally);
    struct kho_scan *scan;
    run_require(kho_scan_open(client, RUN_COLLECTION, 0, &scan), "open a scan");

    while (!check.done)
        read_page(&check, client, scan);
    for (uint32_t number = 0; number < records->count; number++)
        if (!check.found[number] && records->revisions[number].acknowledged > 0)
            check.tally->verdicts[VERDICT_LOST]++;

    kho_scan_close(client, scan);
    run_disconnect(client);
    free(check.found);
}
