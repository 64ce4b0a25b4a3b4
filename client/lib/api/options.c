/* options.c: implements <kho/options.h>.
 *
 * Each option is a row of OPTIONS. Except for `certs`, it has a parser and a member of struct
 * client_options. A value is checked when it is set, so that the error can name the option. To add
 * an option, add its row, its member and its description in the public header. */
#include "client/lib/api/options.h"

#include <errno.h>
#include <stdarg.h>
#include <string.h>
#include <unistd.h>

#include <internal/base/address.h>
#include <internal/base/base.h>
#include <internal/base/units.h>
#include <internal/proto/map.h>

#include "client/lib/base/label.h"
#include "client/lib/io/certs.h"

enum { MESSAGE_SIZE = 600, QUOTED_MAX = 80 };

/* A value while it is being parsed. */
struct setting {
    const char *text; /* owned by the options, so a parser may store the pointer */
    void *member;     /* the option's member of struct client_options */
    struct kho_id *id;
    char problem[ADDRESS_MESSAGE_SIZE];
};

/* Each parser sets s->member and returns NULL, or returns an error text. */

static const char *parse_text(struct setting *s)
{
    *(const char **)s->member = s->text;
    return NULL;
}

static const char *parse_cluster(struct setting *s)
{
    return address_list_check(s->text, s->problem, sizeof s->problem) ? parse_text(s) : s->problem;
}

static const char *parse_etcd(struct setting *s)
{
    struct address_list list = {.rest = s->text};
    char url[ADDRESS_URL_SIZE];
    while (address_list_next(&list)) {
        const char *problem = address_parse_etcd(list.item, list.len, true, url);
        if (problem != NULL)
            return problem;
    }
    return list.item != NULL ? parse_text(s) : "write http://HOST:PORT,http://HOST:PORT";
}

static const char *parse_zone(struct setting *s)
{
    if (!map_zone_valid(s->text, strlen(s->text)))
        return "a zone has at most 32 characters of printable ASCII, and no spaces";
    return parse_text(s);
}

static const char *parse_purpose(struct setting *s)
{
    if (!kho_purpose_valid(s->text))
        return "a purpose has 1 to 48 printable ASCII characters, and no spaces";
    return parse_text(s);
}

static const char *parse_actor(struct setting *s)
{
    if (!label_actor_valid(s->text))
        return "an actor has at most 255 bytes of UTF-8, and no control characters";
    return parse_text(s);
}

static const char *parse_relay(struct setting *s)
{
    if (strcmp(s->text, "on") != 0 && strcmp(s->text, "off") != 0 && s->text[0] != '/')
        return "write 'on', 'off' or the absolute path of kho-relay";
    return parse_text(s);
}

static const char *parse_polling(struct setting *s)
{
    bool is_on = strcmp(s->text, "on") == 0;
    if (!is_on && strcmp(s->text, "off") != 0)
        return "write 'on' or 'off'";
    *(bool *)s->member = is_on;
    return NULL;
}

/* It differs from parse_text() only for options_export(). */
static const char *parse_path(struct setting *s)
{
    return parse_text(s);
}

static const char *parse_id(struct setting *s)
{
    size_t digits = 2 * sizeof s->id->bytes;
    if (strlen(s->text) != digits || strspn(s->text, "0123456789abcdefABCDEF") != digits)
        return "write the 32 hexadecimal digits that 'kho status --json' shows";
    for (size_t i = 0; i < digits; i += 2)
        s->id->bytes[i / 2] = (uint8_t)strtoul((char[]){s->text[i], s->text[i + 1], 0}, NULL, 16);
    *(const uint8_t **)s->member = s->id->bytes;
    return NULL;
}

static const char *parse_ms(struct setting *s)
{
    uint64_t ms;
    if (!units_parse_count(s->text, &ms) || ms < 1 || ms > KHO_DEADLINE_MAX_MS)
        return "write a whole number of milliseconds from 1 to 86400000";
    *(uint32_t *)s->member = (uint32_t)ms;
    return NULL;
}

static bool parse_off(struct setting *s)
{
    if (strcmp(s->text, "off") != 0)
        return false;
    *(uint32_t *)s->member = UINT32_MAX;
    return true;
}

static const char *parse_on_or_off(struct setting *s)
{
    *(uint32_t *)s->member = 0;
    return parse_off(s) || strcmp(s->text, "on") == 0 ? NULL : "write 'on' or 'off'";
}

static const char *parse_ms_or_off(struct setting *s)
{
    if (parse_off(s) || parse_ms(s) == NULL)
        return NULL;
    return "write a whole number of milliseconds from 1 to 86400000, or 'off'";
}

static const char *parse_size(struct setting *s)
{
    uint64_t bytes;
    if (!units_parse_size(s->text, &bytes) || bytes < 1 || bytes > INT64_MAX)
        return "write a positive size, such as 65536 or 64M";
    *(uint64_t *)s->member = bytes;
    return NULL;
}

static const char *parse_rate(struct setting *s)
{
    uint64_t rate = UINT64_MAX;
    if (strcmp(s->text, "unlimited") != 0 && (!units_parse_size(s->text, &rate) || rate < 64 << 10))
        return "write the bytes per second, such as 2M and at least 64K, or 'unlimited'";
    *(uint64_t *)s->member = rate;
    return NULL;
}

static const char *parse_value_size_or_off(struct setting *s)
{
    uint64_t bytes;
    if (parse_off(s))
        return NULL;
    if (!units_parse_size(s->text, &bytes) || bytes < 1 || bytes > KHO_VALUE_MAX)
        return "write a size from 1 to 16M, or 'off'";
    *(uint32_t *)s->member = (uint32_t)bytes;
    return NULL;
}

#define OPTION(name, parser)                                                                       \
    {#name, parser, offsetof(struct client_options, name),                                         \
     sizeof(__typeof__((struct client_options){0}.name))}

/* The first options are only for kho's own programs, so no message offers them. */
enum { PRIVATE_OPTIONS = 2 };

static const struct option {
    const char *name;
    const char *(*parse)(struct setting *s); /* NULL for `certs`, which names files to load */
    size_t offset, size;
} OPTIONS[] = {
    OPTION(scan_bytes_max, parse_size),
    OPTION(refuse_objects, parse_on_or_off),
    [PRIVATE_OPTIONS] = OPTION(cluster, parse_cluster),
    OPTION(cluster_id, parse_id),
    {"certs", NULL, 0, 0},
    OPTION(purpose, parse_purpose),
    OPTION(actor, parse_actor),
    OPTION(deadline_ms, parse_ms),
    OPTION(unavailable_after_ms, parse_ms),
    OPTION(hedge_ms, parse_ms_or_off),
    OPTION(inflight_bytes_max, parse_size),
    OPTION(retained_bytes_max, parse_size),
    OPTION(linger_ms, parse_ms),
    OPTION(bulk_rate, parse_rate),
    OPTION(copy_into_live, parse_on_or_off),
    OPTION(compress_min, parse_value_size_or_off),
    OPTION(zone, parse_zone),
    OPTION(relay, parse_relay),
    OPTION(polling, parse_polling),
    OPTION(etcd, parse_etcd),
    OPTION(etcd_user, parse_text),
    OPTION(etcd_ca, parse_path),
    OPTION(etcd_cert, parse_path),
    OPTION(etcd_key, parse_path),
    OPTION(etcd_password, parse_text), /* options_export() needs it last */
};

struct kho_options {
    struct client_options values;
    char *texts[KHO_COUNT_OF(OPTIONS)]; /* the value of each option, or NULL */
    struct kho_id cluster_id;
    struct certs certs;
    int error; /* the first error, which `message` explains */
    char message[MESSAGE_SIZE];
};

static void *heap_allocate(size_t size, void *arg)
{
    (void)arg;
    return malloc(size);
}

static void heap_release(void *memory, void *arg)
{
    (void)arg;
    free(memory);
}

void options_defaults(struct client_options *ret)
{
    *ret = (struct client_options){.deadline_ms = CLIENT_DEADLINE_MS,
                                   .inflight_bytes_max = CLIENT_BYTES_MAX,
                                   .heap = {.allocate = heap_allocate, .release = heap_release}};
}

struct kho_options *kho_options_create(void)
{
    struct kho_options *options = calloc(1, sizeof *options);
    if (options != NULL)
        options_defaults(&options->values);
    return options;
}

/* Erases the text before it frees it, because it may be a password. */
static void text_free(char *text)
{
    if (text != NULL)
        explicit_bzero(text, strlen(text));
    free(text);
}

void kho_options_destroy(struct kho_options *options)
{
    if (options == NULL)
        return;
    for (size_t i = 0; i < KHO_COUNT_OF(OPTIONS); i++)
        text_free(options->texts[i]);
    credentials_unref(options->certs.credentials);
    free(options);
}

__attribute__((format(printf, 3, 4))) static int options_fail(struct kho_options *options,
                                                              int error, const char *format, ...)
{
    if (options->error != 0)
        return error;
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(options->message, sizeof options->message, format, arguments);
    va_end(arguments);
    options->error = error;
    return error;
}

/* Returns how many bytes of the text a message may quote. The quotation ends between two UTF-8
 * characters. A text with '@' is not quoted at all, because it may be a URL with a password. */
static int quoted_len(const char *text)
{
    size_t len = strchr(text, '@') == NULL ? strnlen(text, QUOTED_MAX) : 0;
    while (len > 0 && (text[len] & 0xC0) == 0x80)
        len--;
    return (int)len;
}

static int options_fail_unknown(struct kho_options *options, const char *name)
{
    char names[MESSAGE_SIZE];
    size_t len = 0;
    for (size_t i = PRIVATE_OPTIONS; i < KHO_COUNT_OF(OPTIONS) && len < sizeof names; i++)
        len += (size_t)snprintf(names + len, sizeof names - len, "%s%s", len > 0 ? ", " : "",
                                OPTIONS[i].name);
    return options_fail(options, -EINVAL, "unknown option '%.*s'; this libkho has the options %s",
                        quoted_len(name), name, names);
}

static int options_store_certs(struct kho_options *options, const char *directory)
{
    char problem[CREDENTIALS_ERROR_SIZE];
    struct credentials *old = options->certs.credentials;
    int error =
        directory != NULL ? certs_load(&options->certs, directory, KHO_ROLE_NONE, problem) : 0;
    if (error != 0)
        return options_fail(options, error, "%s", problem);
    credentials_unref(old);
    if (directory == NULL)
        options->certs.credentials = NULL;
    options->values.certs = directory != NULL ? &options->certs : NULL;
    options->values.crypto =
        directory != NULL ? credentials_crypto(options->certs.credentials) : NULL;
    return 0;
}

static int options_store(struct kho_options *options, const struct option *option,
                         const char *value)
{
    if (option->parse == NULL)
        return options_store_certs(options, value);

    char *text = NULL, *member = (char *)&options->values + option->offset;
    if (value == NULL) {
        struct client_options defaults;
        options_defaults(&defaults);
        memcpy(member, (char *)&defaults + option->offset, option->size);
    } else {
        text = strdup(value);
        if (text == NULL)
            return options_fail(options, -ENOMEM, "no memory for the option %s", option->name);

        struct setting setting = {.text = text, .member = member, .id = &options->cluster_id};
        const char *problem = option->parse(&setting);
        if (problem != NULL) {
            int len = quoted_len(value);
            text_free(text);
            return options_fail(options, -EINVAL, "invalid value '%.*s%s' for the option %s: %s",
                                len, value, value[len] != '\0' ? "..." : "", option->name, problem);
        }
    }

    /* The old text is freed only now, because the option still points to it if the new value is
     * invalid. */
    text_free(options->texts[option - OPTIONS]);
    options->texts[option - OPTIONS] = text;
    return 0;
}

int kho_options_set(struct kho_options *options, const char *name, const char *value)
{
    if (options == NULL)
        return -ENOMEM;
    for (size_t i = 0; name != NULL && i < KHO_COUNT_OF(OPTIONS); i++)
        if (strcmp(OPTIONS[i].name, name) == 0)
            return options_store(options, &OPTIONS[i], value);
    return options_fail_unknown(options, name != NULL ? name : "");
}

/* Sets an option from an environment variable, unless that is unset or empty. */
static int options_set_from(struct kho_options *options, const char *name, const char *variable)
{
    const char *value = secure_getenv(variable);
    return value != NULL && value[0] != '\0' ? kho_options_set(options, name, value) : 0;
}

int kho_options_use_environment(struct kho_options *options)
{
    if (options == NULL)
        return -ENOMEM;
    int error = 0;
    if (options->values.cluster == NULL)
        error = options_set_from(options, "cluster", "KHO_CLUSTER");
    if (error == 0 && options->values.cluster == NULL)
        error = options_fail(options, -EINVAL,
                             "no cluster is given; pass the address of a node, as HOST:PORT, or "
                             "set KHO_CLUSTER");
    if (error == 0 && options->values.certs == NULL)
        error = options_set_from(options, "certs", "KHO_CERTS");
    if (error == 0 && options->values.relay == NULL)
        error = options_set_from(options, "relay", "KHO_RELAY");
    return error;
}

int kho_options_set_heap(struct kho_options *options, const struct kho_heap *heap)
{
    if (options == NULL)
        return -ENOMEM;
    if (heap == NULL || heap->allocate == NULL || heap->release == NULL)
        return options_fail(options, -EINVAL, "a heap needs both allocate and release");
    options->values.heap = *heap;
    return 0;
}

void kho_options_set_lane(struct kho_options *options, struct kho_lane lane, unsigned clients)
{
    KHO_ASSERT(lane.index < lane.count && clients > 0);
    options->values.lane = lane;
    if (options->values.bulk_rate != UINT64_MAX)
        options->values.bulk_rate /= clients;
}

void kho_options_need_all_nodes(struct kho_options *options)
{
    options->values.needs_all_nodes = true;
}

void kho_options_set_tool(struct kho_options *options, int is_tool)
{
    options->values.is_tool = is_tool != 0;
}

const char *kho_options_error(const struct kho_options *options)
{
    if (options == NULL)
        return "no memory for the options";
    if (options->error != 0)
        return options->message;
    if (options->values.cluster == NULL)
        return "the option cluster is not set; give the address of a node, as HOST:PORT";
    return NULL;
}

int options_resolve(const struct kho_options *options, struct client_options *ret)
{
    if (options == NULL)
        return -ENOMEM;
    if (kho_options_error(options) != NULL)
        return options->error != 0 ? options->error : -EINVAL;
    *ret = options->values;
    return 0;
}

struct kho_options *options_copy(const struct kho_options *options)
{
    struct kho_options *copy = malloc(sizeof *copy);
    if (copy == NULL)
        return NULL;
    *copy = *options;
    memset((void *)copy->texts, 0, sizeof copy->texts);
    if (options->values.certs != NULL) {
        copy->values.certs = &copy->certs;
        credentials_ref(copy->certs.credentials);
    }

    for (size_t i = 0; i < KHO_COUNT_OF(OPTIONS); i++) {
        if (options->texts[i] != NULL && options_store(copy, &OPTIONS[i], options->texts[i]) != 0) {
            kho_options_destroy(copy);
            return NULL;
        }
    }
    return copy;
}

int options_export(const struct kho_options *options, struct relay_settings *ret)
{
    ret->len = 0;
    for (size_t i = 0; i < KHO_COUNT_OF(OPTIONS); i++) {
        const char *value = options->texts[i];
        ret->public_len = ret->len;
        if (OPTIONS[i].parse == NULL && options->values.certs != NULL)
            value = options->certs.directory;
        if (value == NULL || OPTIONS[i].parse == parse_relay || OPTIONS[i].parse == parse_polling)
            continue;

        char base[PATH_MAX] = "";
        bool is_relative = OPTIONS[i].parse == parse_path && value[0] != '/';
        if (is_relative && getcwd(base, sizeof base) == NULL)
            return -errno;

        size_t room = sizeof ret->pairs - 2 - RELAY_CLUSTER_PAIR_SIZE - ret->len;
        size_t len = (size_t)snprintf(ret->pairs + ret->len, room, "%s%c%s%s%s", OPTIONS[i].name,
                                      '\0', base, is_relative ? "/" : "", value);
        if (len >= room)
            return -E2BIG;
        ret->len += (uint32_t)len + 1;
    }
    return 0;
}

int options_resolve_identity(const struct kho_options *options, struct client_options *ret)
{
    if (options != NULL && options->error != 0)
        return options->error;
    options_defaults(ret);
    if (options != NULL) {
        ret->certs = options->values.certs;
        ret->crypto = options->values.crypto;
    }
    return 0;
}
