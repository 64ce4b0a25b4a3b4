/* failure.c: counts chances (allocations and ops that could be made to fail; see failure.h),
 * decides which of them fail, and records call stacks and violations. */
#include "tests/failure/inject/failure.h"
#include "tests/failure/inject/heap.h"

#include <errno.h>
#include <execinfo.h>
#include <ftw.h>
#include <kho/error.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <unistd.h>

static const struct failure_class *class;
static uint64_t fail_at;
static bool forever, stacks, begun;
static int owner;
static struct failure_report *report;
static struct failure_sites *sites;
static uint64_t (*split)(uint64_t n);
static uint64_t split_at;

/* --- Violations ------------------------------------------------------------------------------- */

/* Handles SIGABRT from an assertion in the cores or the harness. It only records the call stack;
 * abort() then ends the process with the signal. */
static void aborted(int signal)
{
    (void)signal;
    report->crash_depth = (uint32_t)backtrace(report->crash, KHO_COUNT_OF(report->crash));
}

void failure_violation(const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(report->violation, sizeof report->violation, format, arguments);
    va_end(arguments);
    _exit(1);
}

void failure_check_status(int status, const char *what)
{
    bool kernel = status < 0 && status > -134;
    if (status == KHO_EINTERNAL || (status != 0 && !kernel && kho_error_name(status) == NULL))
        failure_violation("%s returned %d, which is not a valid status for a caller", what, status);
}

void failure_helper_ended(void)
{
    report->helper_ended = true;
}

bool failure_helper_has_ended(void)
{
    bool ended = report->helper_ended;
    report->helper_ended = false;
    return ended;
}

void failure_register_dir(const char *path)
{
    snprintf(report->dir, sizeof report->dir, "%s", path);
}

static int entry_remove(const char *path, const struct stat *stat, int type, struct FTW *walk)
{
    (void)stat, (void)type, (void)walk;
    return remove(path);
}

bool failure_remove_dir(const char *path)
{
    return nftw(path, entry_remove, 16, FTW_DEPTH | FTW_PHYS) == 0;
}

void failure_check_heap(void)
{
    char which[160];
    uint64_t live = heap_live(which, sizeof which);
    if (live > 0)
        failure_violation("%llu allocations were never freed; the oldest: %s",
                          (unsigned long long)live, which);
}

/* --- Chances ---------------------------------------------------------------------------------- */

void failure_setup(const struct failure_class *of, uint64_t n, bool ever, bool keep,
                   struct failure_report *to, struct failure_sites *at)
{
    class = of;
    fail_at = n;
    forever = ever;
    stacks = keep;
    report = to;
    sites = at;
    signal(SIGABRT, aborted);
}

void failure_split(uint64_t first, uint64_t (*at)(uint64_t n))
{
    split_at = first;
    split = at;
}

void failure_become(uint64_t n, struct failure_report *to)
{
    *to = *report;
    report = to;
    fail_at = n;
}

void failure_ended(void)
{
    report->ended = true;
}

void failure_begin(void)
{
    begun = true;
}

void failure_end(void)
{
    begun = false;
}

bool failure_is(enum failure_point point)
{
    return class != NULL && class->point == point;
}

int failure_owner(int of)
{
    int before = owner;
    owner = of;
    return before;
}

static bool same(const struct failure_site *a, void *const *stack, uint32_t depth)
{
    return a->depth == depth && memcmp(a->stack, stack, depth * sizeof stack[0]) == 0;
}

static struct failure_site *site_find(struct failure_sites *in, void *const *stack, uint32_t depth)
{
    uint64_t hash = 0;
    for (uint32_t i = 0; i < depth; i++)
        hash = (hash ^ (uint64_t)(uintptr_t)stack[i]) * 0x9E3779B97F4A7C15u;
    for (uint32_t tries = 0; tries < FAILURE_SITES; tries++) {
        struct failure_site *site = &in->sites[(hash + tries) % FAILURE_SITES];
        if (site->depth == 0) {
            memcpy(site->stack, stack, depth * sizeof stack[0]);
            site->depth = depth;
            in->count++;
        }
        if (same(site, stack, depth))
            return site;
    }
    in->lost++;
    return NULL;
}

static void site_note(enum failure_point point, bool failed)
{
    static uint64_t chances[FAILURE_CLIENT_HEAP + 1];
    void *all[FAILURE_DEPTH + 3];
    uint64_t chance = failed ? 0 : ++chances[point];
    int depth = backtrace(all, FAILURE_DEPTH + 3) - 3;
    struct failure_site *site = depth > 0 ? site_find(sites, all + 3, (uint32_t)depth) : NULL;
    if (site == NULL)
        return;
    site->point = (uint8_t)point;
    site->failed |= failed;
    if (site->first == 0)
        site->first = chance;
    site->last = kho_max(site->last, chance);
}

void failure_sites_add(struct failure_sites *to, const struct failure_sites *from)
{
    for (uint32_t i = 0; i < FAILURE_SITES; i++) {
        const struct failure_site *site = &from->sites[i];
        struct failure_site *known =
            site->depth > 0 ? site_find(to, site->stack, site->depth) : NULL;
        if (known == NULL)
            continue;
        known->point = site->point;
        known->failed |= site->failed;
    }
    to->lost += from->lost;
}

/* The mutex ensures that only one thread gets the N-th chance. */
int failure_chance(enum failure_point point, uint8_t kind)
{
    static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
    bool heap = point == FAILURE_NODE_HEAP || point == FAILURE_CLIENT_HEAP;
    int error = 0;
    if (!begun || owner != 0)
        return 0;
    pthread_mutex_lock(&mutex);
    if (heap && stacks)
        site_note(point, false);
    if (class == NULL)
        sites->chances[point][kind]++;
    if (class != NULL && class->point == point && class->kind == kind) {
        uint64_t chance = ++report->chances;
        if (chance == split_at)
            split_at = split(chance);
        if (fail_at != 0 && (chance == fail_at || (chance > fail_at && forever)))
            error = class->error;
    }
    if (error != 0 && heap)
        site_note(point, true);
    report->fired += error != 0;
    pthread_mutex_unlock(&mutex);
    return error;
}
