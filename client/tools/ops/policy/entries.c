/* entries.c: formats and parses the entries of a policy (entries.h). Each parser accepts all that
 * its formatter writes, except for unknown rights. */
#include "client/tools/ops/policy/entries.h"

#include <stdlib.h>
#include <time.h>

#include <internal/base/base.h>
#include <internal/base/units.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/base/time_text.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/policy/policy.h"

/* --- Sizes and times -------------------------------------------------------------------------- */

/* Formats a size exactly, in the largest unit that divides it. */
static const char *size_text(uint64_t bytes, struct small_text *text)
{
    static const char *const units[] = {"", "K", "M", "G", "T"};
    size_t unit = 0;
    for (; bytes != 0 && bytes % 1024 == 0 && unit + 1 < KHO_COUNT_OF(units); unit++)
        bytes /= 1024;
    snprintf(text->text, sizeof text->text, "%llu%s", (unsigned long long)bytes, units[unit]);
    return text->text;
}

#define FORM_DAY  "%Y-%m-%d"
#define FORM_TIME "%Y-%m-%dT%H:%M:%SZ"
/* The start of the year 10000. A later end, which only a program can set, is written in seconds. */
#define CALENDAR_END_S UINT64_C(253402300800)

/* Formats the end of a grant or a revocation in UTC. A date stands for the end of that day. */
static const char *until_text(uint64_t until_s, struct small_text *text)
{
    bool is_day = until_s % DAY_S == 0;
    if (until_s < CALENDAR_END_S)
        return utc_time((until_s - is_day) * 1000, is_day ? FORM_DAY : FORM_TIME, text);
    snprintf(text->text, sizeof text->text, "%llu", (unsigned long long)until_s);
    return text->text;
}

static bool until_parse(const char *text, uint64_t *ret_until_s)
{
    if (units_parse_count(text, ret_until_s))
        return *ret_until_s >= CALENDAR_END_S;
    /* A file must mean the same on every machine and on every day. */
    struct time_span span;
    if (time_text_parse(text, DEFAULT_ZONE_UTC, 0, &span) != 0 || !span.has_date ||
        span.first_ms % 1000 != 0)
        return false;
    *ret_until_s = time_span_until_s(span);
    return *ret_until_s > 0;
}

/* --- The settings of a collection ------------------------------------------------------------- */

enum setting_type { TYPE_CHOICE, TYPE_COUNT, TYPE_BYTE, TYPE_PERIOD, TYPE_SIZE };

#define MEMBER(name)                                                                               \
    offsetof(struct kho_collection_info, name), sizeof((struct kho_collection_info *)0)->name

static const struct setting {
    const char *word;
    size_t offset, size; /* of its member, which has 1, 4 or 8 bytes */
    enum setting_type type;
    const char *unset; /* the spelling of the default, for which the number is 0 */
    const char *form;  /* the other values; for a choice, the spelling of 1 */
    uint64_t min, max; /* a number below `min` has the effect of the default */
    unsigned flag;     /* its KHO_SET_* flag, or 0 if it cannot change */
} settings[] = {
    {"audit", MEMBER(unaudited), TYPE_CHOICE, "on", "off", 1, 1, KHO_SET_AUDIT},
    {"compression", MEMBER(compression), TYPE_CHOICE, "lz4", "zstd", 1, 1, KHO_SET_COMPRESSION},
    {"expiry", MEMBER(expiry), TYPE_CHOICE, "off", "on", 1, 1, KHO_SET_EXPIRY},
    {"keep-deletes", MEMBER(keep_deletes_s), TYPE_PERIOD, "1d", "a longer time such as 7d", DAY_S,
     UINT32_MAX, KHO_SET_KEEP_DELETES},
    {"locked-for", MEMBER(locked_for_s), TYPE_PERIOD, "off", "a time such as 90d or 10y", 1,
     UINT32_MAX, KHO_SET_LOCK},
    {"objects", MEMBER(objects), TYPE_CHOICE, "off", "on", 1, 1, 0},
    {"quota", MEMBER(quota_bytes), TYPE_SIZE, "off", "a size of at least 1K, such as 20G", 1,
     INT64_MAX, KHO_SET_QUOTA},
    {"replicas", MEMBER(replicas), TYPE_COUNT, "default", "1 to 7", 1, KHO_REPLICAS_MAX, 0},
    {"retention", MEMBER(retention_s), TYPE_PERIOD, "off", "a time such as 90d or 5y", 1,
     UINT32_MAX, KHO_SET_RETENTION},
    {"separator", MEMBER(separator), TYPE_BYTE, "none", "one byte such as / or %3B", 1, 256, 0},
};

/* Returns a setting as a number. A byte counts from 1, because its default is -1. */
static uint64_t setting_get(const struct setting *setting, const struct kho_collection_info *info)
{
    const void *member = (const char *)info + setting->offset;
    if (setting->size == sizeof(uint64_t))
        return *(const uint64_t *)member;
    if (setting->size == sizeof(uint8_t))
        return *(const uint8_t *)member;
    if (setting->type == TYPE_BYTE && info->objects && info->separator < 0)
        return 1; /* objects get the byte 0 by default */
    return (uint32_t)(*(const uint32_t *)member + (setting->type == TYPE_BYTE));
}

static void setting_set(const struct setting *setting, uint64_t number,
                        struct kho_collection_info *info)
{
    void *member = (char *)info + setting->offset;
    if (setting->size == sizeof(uint64_t))
        *(uint64_t *)member = number;
    else if (setting->size == sizeof(uint8_t))
        *(uint8_t *)member = (uint8_t)number;
    else
        *(uint32_t *)member = (uint32_t)number - (setting->type == TYPE_BYTE);
}

static const char *setting_text(const struct setting *setting, uint64_t number,
                                struct small_text *text)
{
    /* The number of a TYPE_BYTE is its byte plus 1, so that 0 can mean the default. */
    unsigned byte = (unsigned)number - 1;
    if (number < setting->min)
        return setting->unset;
    switch (setting->type) {
    case TYPE_CHOICE:
        return setting->form;
    case TYPE_PERIOD:
        return period_text((uint32_t)number, text);
    case TYPE_BYTE:
        /* In a policy file, ';' and '#' can begin a comment, and '%' begins an escape. */
        if (byte > ' ' && byte <= '~' && strchr("%;#", (int)byte) == NULL)
            snprintf(text->text, sizeof text->text, "%c", (int)byte);
        else
            snprintf(text->text, sizeof text->text, "%%%02X", byte);
        return text->text;
    default:
        /* A small size needs its unit, because setting_parse() would refuse it otherwise. */
        snprintf(text->text, sizeof text->text, "%u%s", (unsigned)number,
                 setting->type == TYPE_SIZE ? "B" : "");
        return number < 1024 ? text->text : size_text(number, text);
    }
}

/* Returns the number for a value other than the default, or 0 if it is malformed. */
static uint64_t setting_parse(const struct setting *setting, const char *text)
{
    uint64_t number;
    uint8_t bytes[UUID_SIZE];
    switch (setting->type) {
    case TYPE_CHOICE:
        return strcmp(text, setting->form) == 0;
    case TYPE_PERIOD:
        return units_parse_duration(text, &number) && number % 1000 == 0 ? number / 1000 : 0;
    case TYPE_BYTE:
        /* The byte is given literally or as %XX. Adding 1 keeps the byte 0 apart from the
         * default. */
        bytes[0] = (uint8_t)text[0];
        return strlen(text) == 1 || key_unescape(text, bytes, sizeof bytes) == 1 ? bytes[0] + 1u
                                                                                 : 0;
    case TYPE_COUNT:
        return units_parse_count(text, &number) ? number : 0;
    default:
        /* A small number has most likely lost its unit. */
        return units_parse_size(text, &number) && (number >= 1024 || strchr(text, 'B') != NULL)
                   ? number
                   : 0;
    }
}

/* --- Formatting ------------------------------------------------------------------------------- */

static struct policy_entry entry_of(const char *collection, enum policy_subject subject,
                                    const char *word, const char *key)
{
    struct policy_entry entry = {.subject = subject, .word = word};
    snprintf(entry.collection, sizeof entry.collection, "%s", collection);
    snprintf(entry.key, sizeof entry.key, "%s", key);
    return entry;
}

static struct policy_entry collection_entry(const struct kho_collection_info *info)
{
    static const char *const kinds[] = {"collection", "hold", "ledger"};
    static const char *const states[] = {"live", "filling", "trashed", "mirrored"};
    const char *word = info->state == KHO_COLLECTION_TRASHED ? "trash" : kinds[info->kind];
    struct policy_entry entry = entry_of(info->name, POLICY_COLLECTION, word, "");
    snprintf(entry.value, sizeof entry.value, "%s", states[info->state]);
    return entry;
}

static struct policy_entry setting_entry(const struct setting *setting,
                                         const struct kho_collection_info *info)
{
    struct policy_entry entry = entry_of(info->name, POLICY_SETTING, setting->word, "");
    struct small_text text;
    snprintf(entry.value, sizeof entry.value, "%s",
             setting_text(setting, setting_get(setting, info), &text));
    entry.is_default = strcmp(entry.value, setting->unset) == 0;
    entry.flag = setting->flag;
    return entry;
}

struct policy_entry policy_setting(const struct kho_collection_info *collection, const char *word)
{
    const struct setting *setting = settings;
    while (strcmp(setting->word, word) != 0) {
        setting++;
        KHO_ASSERT(setting < settings + KHO_COUNT_OF(settings));
    }
    return setting_entry(setting, collection);
}

static struct policy_entry grant_entry(const struct kho_policy_grant *named)
{
    const struct kho_grant *grant = &named->grant;
    struct policy_entry entry = entry_of(named->collection, POLICY_GRANT, "grant", "");
    struct small_text rights, until;
    snprintf(entry.key, sizeof entry.key, "%s purpose=%s", grant->service, grant->purpose);
    snprintf(entry.value, sizeof entry.value, "rights=%s until=%s",
             policy_rights_text(grant->rights, &rights), until_text(grant->until_s, &until));
    return entry;
}

static struct policy_entry limit_entry(const struct kho_limit *limit)
{
    struct policy_entry entry = entry_of("", POLICY_LIMIT, "limit", limit->service);
    struct small_text bytes;
    snprintf(entry.value, sizeof entry.value, "ops=%llu bytes=%s",
             (unsigned long long)limit->operations, size_text(limit->bytes, &bytes));
    return entry;
}

static struct policy_entry revocation_entry(const struct kho_revocation *revocation)
{
    struct policy_entry entry = entry_of("", POLICY_REVOCATION, "revoke", "");
    struct small_text until;
    hex_encode(revocation->fingerprint, KHO_FINGERPRINT_SIZE, entry.key);
    snprintf(entry.value, sizeof entry.value, "until=%s", until_text(revocation->until_s, &until));
    return entry;
}

int policy_entry_compare(const void *a, const void *b)
{
    const struct policy_entry *x = a, *y = b;
    int order = strcmp(x->collection, y->collection);
    if (order == 0)
        order = (int)x->subject - (int)y->subject;
    if (order == 0 && x->subject == POLICY_SETTING)
        order = strcmp(x->word, y->word);
    return order != 0 ? order : strcmp(x->key, y->key);
}

struct policy_entry *policy_entries(const struct kho_policy *policy, size_t *ret_count)
{
    struct policy_entry *entries = NULL;
    size_t count = 0;
    for (size_t i = 0; i < policy->collection_count; i++) {
        const struct kho_collection_info *info = &policy->collections[i];
        *ARRAY_PUSH(entries, count) = collection_entry(info);
        for (size_t s = 0; s < KHO_COUNT_OF(settings) && !collection_is_reserved(info->name); s++)
            *ARRAY_PUSH(entries, count) = setting_entry(&settings[s], info);
    }

    for (size_t i = 0; i < policy->grant_count; i++)
        *ARRAY_PUSH(entries, count) = grant_entry(&policy->grants[i]);
    for (size_t i = 0; i < policy->auditor_count; i++)
        *ARRAY_PUSH(entries, count) =
            entry_of("", POLICY_AUDITOR, "auditor", policy->auditors[i].name);
    for (size_t i = 0; i < policy->limit_count; i++)
        *ARRAY_PUSH(entries, count) = limit_entry(&policy->limits[i]);
    for (size_t i = 0; i < policy->revocation_count; i++)
        *ARRAY_PUSH(entries, count) = revocation_entry(&policy->revocations[i]);

    if (count > 0)
        qsort(entries, count, sizeof *entries, policy_entry_compare);
    *ret_count = count;
    return entries;
}

bool policy_equal(const struct kho_policy *a, const struct kho_policy *b)
{
    size_t count, other_count;
    struct policy_entry *x = policy_entries(a, &count), *y = policy_entries(b, &other_count);
    bool equal = count == other_count;
    for (size_t i = 0; equal && i < count; i++)
        equal = policy_entry_compare(&x[i], &y[i]) == 0 && strcmp(x[i].value, y[i].value) == 0;
    free(x);
    free(y);
    return equal;
}

/* --- Parsing ---------------------------------------------------------------------------------- */

#define UNTIL_FORMS                                                                                \
    "DATE is the last day or the end in UTC, such as 2030-12-31 or 2030-12-31T18:00:00Z, but no "  \
    "duration"

int policy_setting_parse(struct kho_collection_info *collection, const char *word, const char *text,
                         struct policy_entry *ret_entry, struct ops_error *error)
{
    const struct setting *setting = settings, *end = settings + KHO_COUNT_OF(settings);
    while (setting < end && strcmp(setting->word, word) != 0)
        setting++;
    if (setting == end)
        return ops_fail(error, OPS_EUSAGE, "unknown setting '%s'; see 'kho help policy apply'",
                        word);

    if (collection_is_reserved(collection->name))
        return ops_fail(error, OPS_EUSAGE, "kho chooses the settings of %s; list only grants here",
                        collection->name);
    if (setting->type == TYPE_PERIOD && units_is_ambiguous_period(text))
        return ops_fail(error, OPS_EUSAGE, "%s '%s' " UNITS_AMBIGUOUS_PERIOD, word, text);

    if (units_has_thousands_point(text))
        return ops_fail(error, OPS_EUSAGE, "%s '%s' " UNITS_THOUSANDS_POINT, word, text);

    uint64_t number = setting_parse(setting, text);
    if (strcmp(text, setting->unset) == 0)
        number = 0;
    else if (number < setting->min || number > setting->max)
        return ops_fail(error, OPS_EUSAGE, "%s takes %s or %s, not '%s'", word, setting->unset,
                        setting->form, text);

    setting_set(setting, number, collection);
    *ret_entry = setting_entry(setting, collection);
    return 0;
}

/* Splits "NAME A=X B=Y" at its spaces, in place. `labels` lists "", "A=", "B=" and ends with NULL.
 * Returns false unless the text has exactly these fields. */
static bool fields_split(char *text, const char *const *labels, const char **ret_values)
{
    char *rest = NULL;
    const char *field = strtok_r(text, " \t", &rest);
    for (; *labels != NULL; labels++, field = strtok_r(NULL, " \t", &rest)) {
        if (field == NULL || strncmp(field, *labels, strlen(*labels)) != 0)
            return false;
        *ret_values++ = field + strlen(*labels);
    }
    return field == NULL;
}

/* Each of the next four parsers returns NULL, or the form that the text must have. */
static const char *grant_parse(struct kho_policy *policy, const char *collection, char *text,
                               struct policy_entry *ret_entry)
{
    static const char *const labels[] = {"", "purpose=", "rights=", "until=", NULL};
    const char *values[4];
    struct kho_policy_grant named = {0};
    struct kho_grant *grant = &named.grant;
    if (!fields_split(text, labels, values) || !kho_principal_name_valid(values[0]) ||
        !kho_purpose_valid(values[1]) || !policy_parse_rights(values[2], &grant->rights) ||
        !until_parse(values[3], &grant->until_s))
        return "'SERVICE purpose=TEXT rights=read,group,list,write,erase until=DATE'; " UNTIL_FORMS;

    snprintf(named.collection, sizeof named.collection, "%s", collection);
    snprintf(grant->service, sizeof grant->service, "%s", values[0]);
    snprintf(grant->purpose, sizeof grant->purpose, "%s", values[1]);
    *ARRAY_PUSH(policy->grants, policy->grant_count) = named;
    *ret_entry = grant_entry(&named);
    return NULL;
}

static const char *auditor_parse(struct kho_policy *policy, const char *text,
                                 struct policy_entry *ret_entry)
{
    if (!kho_principal_name_valid(text) || policy->auditor_count == KHO_AUDITORS_MAX)
        return "the name in an auditor's certificate, and list at most 8 auditors";
    struct kho_auditor *auditor = ARRAY_PUSH(policy->auditors, policy->auditor_count);
    snprintf(auditor->name, sizeof auditor->name, "%s", text);
    *ret_entry = entry_of("", POLICY_AUDITOR, "auditor", text);
    return NULL;
}

static const char *limit_parse(struct kho_policy *policy, char *text,
                               struct policy_entry *ret_entry)
{
    static const char *const labels[] = {"", "ops=", "bytes=", NULL};
    const char *values[3];
    struct kho_limit limit = {0};
    if (!fields_split(text, labels, values) || !kho_principal_name_valid(values[0]) ||
        !units_parse_count(values[1], &limit.operations) ||
        !units_parse_size(values[2], &limit.bytes) || (limit.operations == 0 && limit.bytes == 0))
        return "'SERVICE ops=N bytes=SIZE'; one of the rates may be 0 for no limit";

    snprintf(limit.service, sizeof limit.service, "%s", values[0]);
    *ARRAY_PUSH(policy->limits, policy->limit_count) = limit;
    *ret_entry = limit_entry(&limit);
    return NULL;
}

static const char *revocation_parse(struct kho_policy *policy, char *text,
                                    struct policy_entry *ret_entry)
{
    static const char *const labels[] = {"", "until=", NULL};
    const char *values[2];
    struct kho_revocation revocation;
    if (!fields_split(text, labels, values) ||
        !hex_decode(values[0], revocation.fingerprint, KHO_FINGERPRINT_SIZE) ||
        !until_parse(values[1], &revocation.until_s))
        return "'FINGERPRINT until=DATE' with 64 hexadecimal digits; " UNTIL_FORMS;
    *ARRAY_PUSH(policy->revocations, policy->revocation_count) = revocation;
    *ret_entry = revocation_entry(&revocation);
    return NULL;
}

int policy_entry_parse(struct kho_policy *policy, struct kho_collection_info *collection,
                       const char *word, const char *text, struct policy_entry *ret_entry,
                       struct ops_error *error)
{
    if (collection != NULL && strcmp(word, "grant") != 0)
        return policy_setting_parse(collection, word, text, ret_entry, error);

    /* Each parser may change the copy. It returns NULL on success, and otherwise the expected form,
     * for the message. */
    char *copy = ops_format("%s", text);
    const char *form = "auditor, limit or revoke in this section";
    if (collection != NULL)
        form = grant_parse(policy, collection->name, copy, ret_entry);
    else if (strcmp(word, "auditor") == 0)
        form = auditor_parse(policy, copy, ret_entry);
    else if (strcmp(word, "limit") == 0)
        form = limit_parse(policy, copy, ret_entry);
    else if (strcmp(word, "revoke") == 0)
        form = revocation_parse(policy, copy, ret_entry);
    free(copy);

    return form == NULL
               ? 0
               : ops_fail(error, OPS_EUSAGE, "invalid entry '%s = %s': write %s", word, text, form);
}

bool policy_is_of_map(const void *map, size_t len, const struct kho_policy *policy)
{
    struct kho_policy own = {0};
    bool same = policy_from_map(map, len, &own) == 0 && policy_equal(&own, policy) &&
                own.collection_count == policy->collection_count;
    for (size_t i = 0; same && i < own.collection_count; i++)
        same = own.collections[i].id == policy->collections[i].id &&
               own.collections[i].dataset == policy->collections[i].dataset &&
               own.collections[i].quarantined == policy->collections[i].quarantined;
    policy_fini(&own);
    return same;
}
