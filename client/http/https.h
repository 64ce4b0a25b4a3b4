/* https.h: accepts TLS connections on a thread of its own, and relays them to the HTTP server. */
#ifndef KHO_CLIENT_CLI_MONITOR_HTTPS_H
#define KHO_CLIENT_CLI_MONITOR_HTTPS_H

struct https;
struct MHD_Daemon;

/* Loads a PEM certificate chain and its key; the paths are copied. Returns NULL after printing an
 * error. */
struct https *https_create(const char *certificate_file, const char *key_file);
/* Starts the thread, and takes over the listening socket even if that fails. `daemon` must run
 * until https_destroy(). Returns 0 or -errno. */
int https_start(struct https *https, int listen_fd, struct MHD_Daemon *daemon);
/* Loads the files again if they have changed, and logs the result. If they are invalid, the old
 * certificate stays in use. Only the thread that has created `https` may call this. */
void https_reload(struct https *https);
/* Closes all connections, and waits for the thread. NULL is allowed. */
void https_destroy(struct https *https);

#endif
