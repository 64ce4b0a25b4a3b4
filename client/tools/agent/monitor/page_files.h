/* page_files.h: the files in page/, as strings. */
#ifndef KHO_CLIENT_TOOLS_AGENT_MONITOR_PAGE_FILES_H
#define KHO_CLIENT_TOOLS_AGENT_MONITOR_PAGE_FILES_H

struct page_file {
    const char *path, *type; /* the file's URL path and its media type */
    const unsigned char *text;
};
/* All files of the status page. An entry with a NULL path ends the array. */
extern const struct page_file page_files[];

#endif
