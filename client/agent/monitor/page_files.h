/* page_files.h: the files in page/, as strings. embed.cmake generates their definitions. */
#ifndef KHO_CLIENT_AGENT_MONITOR_PAGE_FILES_H
#define KHO_CLIENT_AGENT_MONITOR_PAGE_FILES_H

struct page_file {
    const char *path, *type; /* its place on the site, and its media type */
    const unsigned char *text;
};
/* A NULL path ends the list. */
extern const struct page_file page_files[];

#endif
