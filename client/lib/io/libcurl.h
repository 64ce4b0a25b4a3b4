/* libcurl.h: loads libcurl at run time.
 *
 * Only a client that uses etcd needs libcurl, which depends on about 30 other libraries. libkho
 * therefore does not link with it, and calls it through a table of function pointers. */
#ifndef KHO_CLIENT_LIB_IO_LIBCURL_H
#define KHO_CLIENT_LIB_IO_LIBCURL_H

/* We use the deprecated CURLOPT_PROTOCOLS, because its replacement needs libcurl 7.85. */
#define CURL_DISABLE_DEPRECATION
#include <curl/curl.h>

/* Define options that old headers lack, because the library loaded at run time may be newer. */
#if !CURL_AT_LEAST_VERSION(7, 87, 0)
#define CURLOPT_QUICK_EXIT ((CURLoption)(CURLOPTTYPE_LONG + 322))
#endif
#if !CURL_AT_LEAST_VERSION(7, 84, 0)
#define CURLINFO_CAINFO ((CURLINFO)(CURLINFO_STRING + 61))
#endif

/* Applies the macro X to each libcurl function that libkho calls, without the "curl_" prefix. */
#define LIBCURL_FUNCTIONS(X)                                                                       \
    X(easy_cleanup)                                                                                \
    X(easy_getinfo)                                                                                \
    X(easy_init)                                                                                   \
    X(easy_setopt)                                                                                 \
    X(global_init)                                                                                 \
    X(multi_add_handle)                                                                            \
    X(multi_assign)                                                                                \
    X(multi_cleanup)                                                                               \
    X(multi_info_read)                                                                             \
    X(multi_init)                                                                                  \
    X(multi_remove_handle)                                                                         \
    X(multi_setopt)                                                                                \
    X(multi_socket_action)                                                                         \
    X(multi_timeout)                                                                               \
    X(slist_append)                                                                                \
    X(slist_free_all)                                                                              \
    X(version_info)

/* Pointers to libcurl's functions. Their variable arguments are unchecked: pass numbers as long. */
struct libcurl {
#define LIBCURL_MEMBER(name) __typeof__(curl_##name) *name;
    LIBCURL_FUNCTIONS(LIBCURL_MEMBER)
#undef LIBCURL_MEMBER
};

/* The table is valid, and never changes, once libcurl_load() has returned 0. */
extern struct libcurl libcurl;

/* Loads and initialises libcurl for the life of the process. Any thread may call it. Only the first
 * call does the work, and all calls return its result: 0, or KHO_ENOLIBCURL. */
int libcurl_load(void);

#endif
