/* strings.c: the library's version, the classes of error codes, and the descriptions of error codes
 * and statistics. */
#include <errno.h>
#include <string.h>

#include <internal/api/admin.h>
#include <internal/base/release.h>
#include <internal/proto/wire.h>

#include "client/lib/base/errno_text.h"

const char *kho_version_string(void)
{
    return KHO_VERSION;
}

const char *kho_strerror(int code)
{
    const char *sentence = kho_error_sentence(code);
    if (code == 0)
        sentence = "no error";
    if (sentence == NULL)
        sentence = errno_description(code);
    return sentence != NULL ? sentence
                            : "unknown error code; it may come from a newer version of kho";
}

const char *kho_strerror_name(int code)
{
    const char *name = code == 0 ? "OK" : kho_error_name(code);
    if (name == NULL)
        name = errno_name(code);
    return name != NULL ? name : "EUNRECOGNISED";
}

enum kho_error_class kho_error_classify(int code)
{
    static const struct {
        int code;
        enum kho_error_class error_class;
    } classes[] = {{-EINVAL, KHO_CLASS_INVALID},
                   {-EAGAIN, KHO_CLASS_TRANSIENT},
                   {-ENOMEM, KHO_CLASS_TRANSIENT},
                   {-ECONNABORTED, KHO_CLASS_TRANSIENT},
                   {-EPIPE, KHO_CLASS_TRANSIENT},
                   {-ECONNREFUSED, KHO_CLASS_UNAVAILABLE},
                   {-ECONNRESET, KHO_CLASS_UNAVAILABLE},
                   {-ETIMEDOUT, KHO_CLASS_UNAVAILABLE},
                   {-EHOSTUNREACH, KHO_CLASS_UNAVAILABLE},
                   {-ENETUNREACH, KHO_CLASS_UNAVAILABLE},
                   {-ENOSPC, KHO_CLASS_BLOCKED},
                   {-EDQUOT, KHO_CLASS_BLOCKED},
#define CLASS(name, number, error_class, sentence) {number, KHO_CLASS_##error_class},
                   KHO_ERRORS(CLASS)
#undef CLASS
    };

    if (code >= 0)
        return KHO_CLASS_NONE;
    for (size_t i = 0; i < KHO_COUNT_OF(classes); i++)
        if (classes[i].code == code)
            return classes[i].error_class;
    return KHO_CLASS_OTHER;
}

int kho_error_is_retryable(int code)
{
    enum kho_error_class error_class = kho_error_classify(code);
    return error_class == KHO_CLASS_TRANSIENT || error_class == KHO_CLASS_UNAVAILABLE ||
           error_class == KHO_CLASS_IN_DOUBT;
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
