/* strings.c: the library's version, and the descriptions of error codes and statistics. */
#include <string.h>

#include <kho/admin.h>
#include <proto/wire.h>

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
