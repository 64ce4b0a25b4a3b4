/* page_files.h: the files in page/, as strings. embed.cmake generates their definitions. */
#ifndef KHO_CLIENT_CLI_MONITOR_PAGE_FILES_H
#define KHO_CLIENT_CLI_MONITOR_PAGE_FILES_H

extern const unsigned char page_file_index_html[];
extern const unsigned char page_file_page_css[];
extern const unsigned char page_file_page_js[];

#endif
