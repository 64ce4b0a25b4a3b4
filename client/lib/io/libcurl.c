/* libcurl.c: owns the process's one table of libcurl's functions, and fills it with dlopen().
 *
 * Loading fails if the library or one of its functions is missing, or if the library is too old
 * or cannot be initialised. */
#include "client/lib/io/libcurl.h"

#include <dlfcn.h>
#include <pthread.h>
#include <stdbool.h>

#include <kho/error.h>

/* The description of KHO_ENOLIBCURL names this version. */
enum { VERSION_MIN = CURL_VERSION_BITS(7, 76, 0) };

struct libcurl libcurl;
static bool loaded;

static bool find_functions(void *library)
{
#define LIBCURL_FIND(name)                                                                         \
    libcurl.name = (__typeof__(libcurl.name))dlsym(library, "curl_" #name);                        \
    found = found && libcurl.name != NULL;
    bool found = true;
    LIBCURL_FUNCTIONS(LIBCURL_FIND)
    return found;
#undef LIBCURL_FIND
}

static void load(void)
{
    void *library = dlopen("libcurl.so.4", RTLD_NOW | RTLD_LOCAL);
    loaded = library != NULL && find_functions(library) &&
             libcurl.version_info(CURLVERSION_NOW)->version_num >= VERSION_MIN;

    /* Before libcurl 7.84, two threads must not make this call at once. */
    loaded = loaded && libcurl.global_init(CURL_GLOBAL_DEFAULT) == CURLE_OK;
}

int libcurl_load(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, load);
    return loaded ? 0 : KHO_ENOLIBCURL;
}
