/* name_history.c: see name_history.h.
 *
 * Failure: each check adds the name of every census again. A file that is damaged or cannot be
 * written therefore causes only a warning, and does not prevent the pruning of a full disk. */
#include "client/tools/ops/backup/check/name_history.h"

#include <errno.h>
#include <stdlib.h>

#include <jansson.h>

#include <internal/base/family.h>

#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"

struct name_history {
    char *path;
    json_t *identities;
    const struct ops_observer *observer;
};

struct identities {
    char in_cluster[48], line[24];
};

static struct identities identities_of(const struct census_position *position)
{
    char cluster[2 * sizeof position->cluster + 1];
    hex_encode(position->cluster, sizeof position->cluster, cluster);

    struct identities identities;
    snprintf(identities.in_cluster, sizeof identities.in_cluster, "%s/%u", cluster,
             position->collection_id);
    snprintf(identities.line, sizeof identities.line, "%llx",
             (unsigned long long)family_line(position->dataset));
    return identities;
}

/* Returns a new object whose keys are the collection's present name and its known ones. */
static json_t *names_of(const struct name_history *history, const struct census_position *position)
{
    const struct identities own = identities_of(position);
    json_t *names = abort_if_null(json_pack("{s:b}", position->collection, true));
    json_object_update(names, json_object_get(history->identities, own.in_cluster));
    json_object_update(names, json_object_get(history->identities, own.line));
    return names;
}

static void save(const struct name_history *history)
{
    char *text = abort_if_null(json_dumps(history->identities, JSON_COMPACT));
    int rc = atomic_file_write_for_job(history->path, text, strlen(text));
    if (rc != 0)
        ops_warn(history->observer, "cannot write %s: %s; the next check tries again",
                 history->path, kho_strerror(rc));
    free(text);
}

static int load(struct name_history *history, struct ops_error *error)
{
    FILE *file = fopen(history->path, "re");
    if (file == NULL && errno == ENOENT)
        return 0;

    json_t *saved = file != NULL ? json_loadf(file, 0, NULL) : NULL;
    int rc = file == NULL || ferror(file) ? -errno : 0;
    if (file != NULL)
        fclose(file);

    /* The update fails if the file was not a JSON object. */
    if (rc != 0)
        ops_fail(error, rc, "cannot read %s: %s; nothing is pruned until it can be read",
                 history->path, kho_strerror(rc));
    else if (json_object_update(history->identities, saved) != 0)
        ops_warn(
            history->observer,
            "%s is damaged, and is being rebuilt; check that --alarm-threshold has the present "
            "name of each renamed collection",
            history->path);
    json_decref(saved);
    return rc;
}

int name_history_create(const char *dir, const struct ops_observer *observer,
                        struct name_history **ret_history, struct ops_error *error)
{
    struct name_history *history = abort_if_null(malloc(sizeof *history));
    *history = (struct name_history){.path = ops_format("%s/names", dir),
                                     .identities = abort_if_null(json_object()),
                                     .observer = observer};

    int rc = load(history, error);
    if (rc == 0)
        *ret_history = history;
    else
        name_history_destroy(history);
    return rc;
}

void name_history_destroy(struct name_history *history)
{
    if (history == NULL)
        return;

    json_decref(history->identities);
    free(history->path);
    free(history);
}

void name_history_add(struct name_history *history, const struct census_position *position)
{
    /* A hold shares the data set of its collection, whose threshold it must not lower. */
    if (position->kind != KHO_COLLECTION_ORDINARY)
        return;

    const struct identities own = identities_of(position);
    json_t *names = names_of(history, position);
    if (!json_equal(names, json_object_get(history->identities, own.in_cluster)) ||
        !json_equal(names, json_object_get(history->identities, own.line))) {
        json_object_set(history->identities, own.in_cluster, names);
        json_object_set(history->identities, own.line, names);
        save(history);
    }
    json_decref(names);
}

struct named_threshold name_history_threshold(const struct name_history *history,
                                              const struct census_position *position,
                                              const struct thresholds *thresholds)
{
    struct named_threshold lowest = {.percent =
                                         thresholds_percent(thresholds, position->collection)};
    json_t *names = names_of(history, position);
    for (void *at = json_object_iter(names); at != NULL; at = json_object_iter_next(names, at)) {
        const char *name = json_object_iter_key(at);
        unsigned percent = thresholds_percent(thresholds, name);
        if (percent < lowest.percent) {
            lowest.percent = percent;
            snprintf(lowest.former_name, sizeof lowest.former_name, "%s", name);
        }
    }
    json_decref(names);
    return lowest;
}
