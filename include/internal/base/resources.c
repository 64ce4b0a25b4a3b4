/* resources.c: see resources.h. It starts with the machine's memory and the process's cores. It
 * then finds the process's directory in each mounted cgroup hierarchy, and reads the limits from
 * there up to the mount point.
 *
 * Failure: a limit that cannot be read is treated as absent. */
#include <internal/base/quantities.h>
#include <internal/base/resources.h>

#include <limits.h>
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <internal/base/base.h>

static FILE *open_in(const char *directory, const char *name)
{
    char path[PATH_MAX + 32];
    snprintf(path, sizeof path, "%s/%s", directory, name);
    return fopen(path, "re");
}

/* --- The limits of one cgroup ----------------------------------------------------------------- */

/* Returns the number that follows the first `label` in a file. Returns 0 if there is no positive
 * number, as with "max" and "-1", which both mean that there is no limit. */
static uint64_t number_read(const char *directory, const char *name, const char *label)
{
    FILE *file = open_in(directory, name);
    if (file == NULL)
        return 0;

    char line[128];
    const char *found = NULL;
    while (found == NULL && fgets(line, sizeof line, file) != NULL)
        found = strstr(line, label);
    fclose(file);

    long long number = found != NULL ? strtoll(found + strlen(label), NULL, 10) : 0;
    return number > 0 ? (uint64_t)number : 0;
}

static void memory_apply(struct resources *resources, const char *directory, const char *name,
                         const char *label)
{
    uint64_t bytes = number_read(directory, name, label);
    if (bytes == 0 || bytes >= resources->memory_bytes)
        return;

    resources->memory_bytes = bytes;
    resources->has_memory_limit = true;
    snprintf(resources->memory_source, sizeof resources->memory_source,
             "the cgroup limit in %.340s/%.30s", directory, name);
}

static void quota_apply(struct resources *resources, uint64_t quota_us, uint64_t period_us)
{
    if (quota_us == 0 || period_us == 0 || quota_us / period_us >= resources->cpus)
        return;

    resources->cpus = (unsigned)((quota_us + period_us - 1) / period_us);
    resources->has_cpu_quota = true;
}

static void directory_apply(struct resources *resources, const char *directory)
{
    /* Version 2. Above memory.high, a process is not killed, but it hardly runs. */
    memory_apply(resources, directory, "memory.max", "");
    memory_apply(resources, directory, "memory.high", "");
    quota_apply(resources, number_read(directory, "cpu.max", ""),
                number_read(directory, "cpu.max", " "));

    /* Version 1. */
    memory_apply(resources, directory, "memory.limit_in_bytes", "");
    quota_apply(resources, number_read(directory, "cpu.cfs_quota_us", ""),
                number_read(directory, "cpu.cfs_period_us", ""));
}

/* --- Finding the cgroups ---------------------------------------------------------------------- */

/* Applies the limits of `cgroup` and of its ancestors up to the mount point. `mount` is the path of
 * the mount point, and `root` is the cgroup that is mounted there. */
static void hierarchy_apply(struct resources *resources, const char *mount, const char *root,
                            const char *cgroup)
{
    /* The mount shows only `root` and its descendants. The prefix must end with a whole path
     * component, so that "/a" does not match "/ab". */
    size_t root_len = strcmp(root, "/") == 0 ? 0 : strlen(root);
    if (strncmp(cgroup, root, root_len) != 0 ||
        (cgroup[root_len] != '/' && cgroup[root_len] != '\0'))
        return;

    char directory[PATH_MAX];
    const char *below = strcmp(cgroup, "/") == 0 ? "" : cgroup + root_len;
    int len = snprintf(directory, sizeof directory, "%s%s", mount, below);
    if (len < 0 || (size_t)len >= sizeof directory)
        return;

    directory_apply(resources, directory);
    for (char *slash; (slash = strrchr(directory + strlen(mount), '/')) != NULL;) {
        *slash = '\0';
        directory_apply(resources, directory);
    }

    /* A container cannot see the cgroups above its mount point. Version 1 reports their limit. */
    memory_apply(resources, directory, "memory.stat", "hierarchical_memory_limit ");
}

/* Returns true if a comma-separated list has the item. */
static bool list_has(const char *list, const char *item)
{
    size_t len = strlen(item);
    for (const char *at = list; (at = strstr(at, item)) != NULL; at += len)
        if ((at == list || at[-1] == ',') && (at[len] == ',' || at[len] == '\0'))
            return true;
    return false;
}

/* Decodes a path of mountinfo in place. The kernel writes a space, tab, newline or backslash as a
 * backslash and three octal digits. */
static void path_unescape(char *path)
{
    for (char *at = path; (at = strchr(at, '\\')) != NULL; at++) {
        if (strspn(at + 1, "01234567") < 3)
            continue;

        const char digits[] = {at[1], at[2], at[3], '\0'};
        *at = (char)strtol(digits, NULL, 8);
        memmove(at + 1, at + 4, strlen(at + 4) + 1);
    }
}

/* Applies the limits of `cgroup` in each mount of its hierarchy. `controller` selects a hierarchy
 * of version 1, and NULL selects that of version 2. proc(5) describes the lines of mountinfo. */
static void mounts_apply(struct resources *resources, const char *proc, const char *controller,
                         const char *cgroup)
{
    FILE *file = open_in(proc, "mountinfo");
    if (file == NULL)
        return;

    char line[4096], root[1024], mount[1024], type[32], options[256];
    while (fgets(line, sizeof line, file) != NULL) {
        /* The fourth and fifth fields are the root and the mount point. A varying number of fields
         * follows, so the type and the options are found by the separator before them. */
        const char *tail = strstr(line, " - ");
        if (tail == NULL || sscanf(tail, " - %31s %*s %255s", type, options) != 2 ||
            sscanf(line, "%*s %*s %*s %1023s %1023s", root, mount) != 2)
            continue;

        path_unescape(root);
        path_unescape(mount);
        if (controller == NULL ? strcmp(type, "cgroup2") == 0
                               : strcmp(type, "cgroup") == 0 && list_has(options, controller))
            hierarchy_apply(resources, mount, root, cgroup);
    }
    fclose(file);
}

void resources_apply_cgroups(struct resources *resources, const char *proc)
{
    FILE *file = open_in(proc, "cgroup");
    if (file == NULL)
        return;

    /* A line is "ID:CONTROLLERS:PATH". Version 2 lists no controllers. */
    char line[PATH_MAX];
    while (fgets(line, sizeof line, file) != NULL) {
        char *cgroup = line;
        line[strcspn(line, "\n")] = '\0';
        strsep(&cgroup, ":");
        const char *controllers = strsep(&cgroup, ":");
        if (cgroup == NULL)
            continue;

        if (controllers[0] == '\0')
            mounts_apply(resources, proc, NULL, cgroup);
        if (list_has(controllers, "memory"))
            mounts_apply(resources, proc, "memory", cgroup);
        if (list_has(controllers, "cpu"))
            mounts_apply(resources, proc, "cpu", cgroup);
    }
    fclose(file);
}

/* --- This process ----------------------------------------------------------------------------- */

static struct resources g_own = {.memory_source = "the machine's memory"};

static void own_read(void)
{
    long pages = sysconf(_SC_PHYS_PAGES);
    g_own.memory_bytes = pages > 0 ? (uint64_t)pages * (uint64_t)sysconf(_SC_PAGESIZE) : UINT64_MAX;

    /* The affinity reflects a cgroup's cpuset. The call fails beyond 1,024 cores. */
    cpu_set_t cores;
    long count = sched_getaffinity(getpid(), sizeof cores, &cores) == 0
                     ? CPU_COUNT(&cores)
                     : sysconf(_SC_NPROCESSORS_ONLN);
    g_own.cpus = count > 0 ? (unsigned)count : 1;

    resources_apply_cgroups(&g_own, "/proc/self");
}

const struct resources *resources_get(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, own_read);
    return &g_own;
}

uint64_t resources_memory_share(uint64_t wanted_bytes, unsigned percent)
{
    KHO_ASSERT(percent > 0 && percent <= 100);
    uint64_t share_mib = resources_get()->memory_bytes / MIB * percent / 100;
    return kho_min(wanted_bytes, kho_max(share_mib, 1) * MIB);
}
