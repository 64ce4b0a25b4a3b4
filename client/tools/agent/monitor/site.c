/* site.c: see site.h. The age of the data is added to the status, the metrics and the health check,
 * so that clients notice if the monitor has stopped taking snapshots. */
#include "client/tools/agent/monitor/site.h"

#include <stdlib.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "client/tools/agent/monitor/metrics.h"
#include "client/tools/agent/monitor/page_files.h"
#include "client/tools/program/status_json.h"

enum { HTTP_OK = 200, HTTP_NOT_FOUND = 404, HTTP_UNAVAILABLE = 503 };

void site_init(struct site *site, uint64_t now_ms)
{
    *site = (struct site){
        .published_ms = now_ms,
        .status = abort_if_null(
            strdup("\"snapshot\":null,\"history\":[],\"capacity\":null,\"events\":[]")),
        .verdict = KHO_UNAVAILABLE,
    };
    pthread_mutex_init(&site->mutex, NULL);
}

void site_fini(struct site *site)
{
    pthread_mutex_destroy(&site->mutex);
    free(site->status);
    free(site->metrics);
}

void site_set_timing(struct site *site, uint32_t interval_ms, uint64_t stale_after_ms)
{
    pthread_mutex_lock(&site->mutex);
    site->interval_ms = interval_ms;
    site->stale_after_ms = stale_after_ms;
    pthread_mutex_unlock(&site->mutex);
}

void site_publish(struct site *site, const struct snapshot *snapshot, json_t *derived,
                  uint64_t now_ms)
{
    json_object_set_new(derived, "snapshot", status_json(snapshot));

    /* JSON_EMBED omits the outer braces, so that write_status() can add members such as the age. */
    char *text =
        abort_if_null(json_dumps(derived, JSON_COMPACT | JSON_EMBED | JSON_REAL_PRECISION(6)));
    json_decref(derived);

    /* Both documents are rendered before the mutex is taken, so that requests do not wait for
     * that. */
    char *metrics = NULL;
    size_t len;
    FILE *out = abort_if_null(open_memstream(&metrics, &len));
    metrics_write_snapshot(out, snapshot);
    abort_if_null(fclose(out) == 0 ? metrics : NULL);

    pthread_mutex_lock(&site->mutex);
    free(site->status);
    free(site->metrics);
    site->status = text;
    site->metrics = metrics;
    site->published_ms = now_ms;
    site->verdict = snapshot->verdict;
    pthread_mutex_unlock(&site->mutex);
}

static bool is_stale(const struct site *site, uint64_t age_ms)
{
    return age_ms > site->stale_after_ms;
}

static unsigned write_status(const struct site *site, uint64_t age_ms, FILE *out)
{
    fprintf(out,
            "{\"now_at_ms\":%llu,\"interval_ms\":%u,\"age_ms\":%llu,\"stale\":%s,"
            "\"version\":\"%s\",%s}\n",
            (unsigned long long)wall_clock_ms(), site->interval_ms, (unsigned long long)age_ms,
            is_stale(site, age_ms) ? "true" : "false", kho_version_string(), site->status);
    return HTTP_OK;
}

static unsigned write_metrics(const struct site *site, uint64_t age_ms, FILE *out)
{
    metrics_write_monitor(out, age_ms, is_stale(site, age_ms));
    if (site->metrics != NULL)
        fputs(site->metrics, out);
    return HTTP_OK;
}

static unsigned write_health(const struct site *site, uint64_t age_ms, FILE *out)
{
    bool stale = is_stale(site, age_ms);
    fprintf(out, "{\"health\":\"%s\",\"stale\":%s,\"age_ms\":%llu}\n",
            site->metrics != NULL ? verdict_names[site->verdict] : "unknown",
            stale ? "true" : "false", (unsigned long long)age_ms);
    return site->verdict != KHO_UNAVAILABLE && !stale ? HTTP_OK : HTTP_UNAVAILABLE;
}

/* Returns NULL if there is no text. */
static json_t *translated_json(struct translated text)
{
    return text.en != NULL ? json_pack("[s, s]", text.en, text.vi) : NULL;
}

/* Writes the table of health codes as a script for the page. */
static unsigned write_codes(const struct site *site, uint64_t age_ms, FILE *out)
{
    static const char *const severities[SEVERITY_PROGRESS + 1] = {
        "outage", "problem", "condition", "failover", "lapse", "rising", "warning", "progress"};
    json_t *findings = json_object(), *remedies = json_object();

    /* This document is constant. Findings share remedies, so a finding lists only their codes, and
     * each text appears once. */
    (void)site, (void)age_ms;

    for (size_t i = 0; i < FINDING_CODES; i++) {
        const struct finding_kind *kind = &finding_kinds[i];
        json_t *listed = json_array();
        for (const enum remedy_code *code = kind->remedies; *code != REMEDY_NONE; code++) {
            const struct remedy *remedy = &finding_remedies[*code];
            json_array_append_new(listed, json_string(remedy->code));
            json_object_set_new(remedies, remedy->code,
                                json_pack("{s:o, s:s?}", "text", translated_json(remedy->text),
                                          "command", remedy->command));
        }

        json_object_set_new(findings, kind->code,
                            json_pack("{s:s, s:s, s:o, s:o?, s:o}", "severity",
                                      severities[kind->severity], "meaning", kind->meaning,
                                      "summary", translated_json(kind->summary), "label",
                                      translated_json(kind->label), "remedies", listed));
    }

    json_t *table =
        abort_if_null(json_pack("{s:o, s:o}", "findings", findings, "remedies", remedies));
    fputs("const CODES = ", out);
    json_dumpf(table, out, JSON_COMPACT);
    json_decref(table);
    return HTTP_OK;
}

static const struct document {
    const char *path, *type;
    unsigned (*write)(const struct site *site, uint64_t age_ms, FILE *out);
} documents[] = {
    {"/status.json", "application/json", write_status},
    {"/metrics", "text/plain; version=0.0.4; charset=utf-8", write_metrics},
    {"/health", "application/json", write_health},
    {"/codes.js", "text/javascript; charset=utf-8", write_codes},
};

unsigned site_respond(struct site *site, const char *path, uint64_t now_ms, FILE *out,
                      const char **ret_type)
{
    for (const struct page_file *file = page_files; file->path != NULL; file++) {
        if (strcmp(path, file->path) == 0) {
            *ret_type = file->type;
            fputs((const char *)file->text, out);
            return HTTP_OK;
        }
    }

    for (size_t i = 0; i < KHO_COUNT_OF(documents); i++) {
        const struct document *document = &documents[i];
        if (strcmp(path, document->path) != 0)
            continue;
        *ret_type = document->type;

        /* A snapshot may have been published since the caller read `now_ms`. Its age is then 0. */
        pthread_mutex_lock(&site->mutex);
        unsigned status = document->write(site, now_ms - kho_min(now_ms, site->published_ms), out);
        pthread_mutex_unlock(&site->mutex);
        return status;
    }

    *ret_type = "text/plain; charset=utf-8";
    fputs("There is no such page. The monitor serves /, /health, /metrics and /status.json.\n",
          out);
    return HTTP_NOT_FOUND;
}
