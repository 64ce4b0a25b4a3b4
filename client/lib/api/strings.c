/* strings.c: the library's version, and the descriptions of error codes and statistics. */
#include <errno.h>
#include <string.h>

#include <internal/proto/wire.h>
#include <kho/admin.h>

const char *kho_version_string(void)
{
    return KHO_VERSION;
}

const char *kho_strerror(int code)
{
    const char *sentence = kho_error_sentence(code);
    if (code == 0)
        sentence = "no error";
    if (sentence == NULL && code < 0 && code > -1000)
        sentence = strerrordesc_np(-code);
    return sentence != NULL ? sentence
                            : "unknown error code; it may come from a newer version of kho";
}

const char *kho_strerror_name(int code)
{
    const char *name = code == 0 ? "OK" : kho_error_name(code);
    if (name == NULL && code < 0 && code > -1000)
        name = strerrorname_np(-code);
    return name != NULL ? name : "EUNRECOGNISED";
}

int kho_error_is_retryable(int code)
{
    switch (code) {
    case KHO_EUNAVAILABLE:
    case KHO_EDEADLINE:
    case KHO_EINDOUBT:
    case KHO_EBUSY:
    case KHO_ECONNLIMIT:
    case KHO_ENODEBUSY:
    case KHO_EAUDIT:
    case KHO_ESTOPPING:
    case KHO_EEPOCHOLD:
    case KHO_EBEHIND:
    case KHO_EPURGED:
    case KHO_ECOLLECTIONGONE:
    case KHO_EAUTHORITYUNREACHABLE:
    case KHO_EETCDUNREACHABLE:
    case KHO_ERESOLVER:
    case KHO_ETLS:
    case -ECONNREFUSED:
    case -ECONNRESET:
    case -ECONNABORTED:
    case -EPIPE:
    case -ETIMEDOUT:
    case -EHOSTUNREACH:
    case -ENETUNREACH:
    case -EAGAIN:
    case -ENOMEM:
        return 1;
    default:
        return 0;
    }
}

const char *kho_stat_description(const char *name)
{
    static const struct {
        const char *name;
        const char *sentence;
    } stats[] = {
#define STAT(stat, text) {#stat, text},
        KHO_STATS(STAT)
#undef STAT
    };
    for (size_t i = 0; name != NULL && i < KHO_COUNT_OF(stats); i++)
        if (strcmp(stats[i].name, name) == 0)
            return stats[i].sentence;
    return NULL;
}
