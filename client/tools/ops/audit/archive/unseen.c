/* unseen.c: see unseen.h.
 *
 * It reads the events only of the stretches in which ids are unaccounted for (maps.h). An event
 * never overrides a signed map, so it counts only for such an id. */
#include "client/tools/ops/audit/archive/unseen.h"

#include <internal/proto/audit_collection.h>

#include "client/tools/ops/base/memory.h"

/* A map has its signer's time, and an event that of a node, which may get the map late. */
enum { SLACK_MS = 3600 * 1000 };

static struct period period_of_stretch(const struct unseen_stretch *stretch)
{
    const uint64_t from_ms = kho_min(stretch->from_ms, stretch->until_ms);
    return (struct period){from_ms - kho_min(from_ms, SLACK_MS),
                           kho_max(stretch->from_ms, stretch->until_ms) + SLACK_MS};
}

/* Returns the stretch in which the id was issued, or NULL if one of `signed_maps` has it. */
static const struct unseen_stretch *stretch_of(const struct maps *signed_maps, uint32_t id)
{
    for (size_t i = 0; i < signed_maps->collection_count; i++)
        if (signed_maps->collections[i].scheme.collection == id)
            return NULL;
    for (size_t i = 0; i < signed_maps->unseen_count; i++)
        if (signed_maps->unseen[i].first_id <= id && id <= signed_maps->unseen[i].last_id)
            return &signed_maps->unseen[i];
    return NULL;
}

static void event_read(struct maps *maps, const struct maps *signed_maps,
                       const struct access *event)
{
    char *text = abort_if_null(strndup((const char *)event->text->data, event->text->len));
    const uint64_t epoch = access_map_epoch(event);
    for (char *rest = text; rest != NULL;) {
        const char *statement = strsep(&rest, ":;");
        struct map_collection one;
        if (statement[0] != ' ' || !audit_collection_parse(statement + 1, &one))
            continue;

        const struct unseen_stretch *stretch = stretch_of(signed_maps, one.id);
        if (stretch != NULL)
            maps_add_collection(maps, one, epoch, kho_max(stretch->until_ms, 1));
    }
    free(text);
}

void unseen_find(struct search *search)
{
    struct period period = {UINT64_MAX, 0};
    for (size_t i = 0; i < search->maps.unseen_count; i++) {
        const struct period stretch = period_of_stretch(&search->maps.unseen[i]);
        if (periods_overlap(stretch, search->period))
            period = (struct period){kho_min(period.from_ms, stretch.from_ms),
                                     kho_max(period.until_ms, stretch.until_ms)};
    }
    if (period.from_ms > period.until_ms)
        return;

    struct search events;
    const int status = search_open(&events, search->dir);
    events.period = period;
    events.events = true;
    if (status == 0)
        search_run(&events);

    for (size_t i = 0; i < events.access_count; i++)
        if (access_map_epoch(&events.accesses[i]) != 0)
            event_read(&search->maps, &events.maps, &events.accesses[i]);
    search->lacks_events = status != 0 || events.damaged_volumes > 0;
    search_fini(&events);
}
