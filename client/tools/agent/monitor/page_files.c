/* page_files.c: compiles the files of the status page into kho-agent. */
#include "client/tools/agent/monitor/page_files.h"

#include <stddef.h>

static const unsigned char activity_js[] = {
#embed "page/activity.js" suffix(, 0)
};
static const unsigned char charts_js[] = {
#embed "page/charts.js" suffix(, 0)
};
static const unsigned char elements_js[] = {
#embed "page/elements.js" suffix(, 0)
};
static const unsigned char format_js[] = {
#embed "page/format.js" suffix(, 0)
};
static const unsigned char index_html[] = {
#embed "page/index.html" suffix(, 0)
};
static const unsigned char nodes_js[] = {
#embed "page/nodes.js" suffix(, 0)
};
static const unsigned char page_css[] = {
#embed "page/page.css" suffix(, 0)
};
static const unsigned char page_js[] = {
#embed "page/page.js" suffix(, 0)
};
static const unsigned char quality_js[] = {
#embed "page/quality.js" suffix(, 0)
};
static const unsigned char security_js[] = {
#embed "page/security.js" suffix(, 0)
};
static const unsigned char text_js[] = {
#embed "page/text.js" suffix(, 0)
};
static const unsigned char verdict_js[] = {
#embed "page/verdict.js" suffix(, 0)
};

static const char CSS[] = "text/css; charset=utf-8";
static const char HTML[] = "text/html; charset=utf-8";
static const char JAVASCRIPT[] = "text/javascript; charset=utf-8";

const struct page_file page_files[] = {
    {"/activity.js", JAVASCRIPT, activity_js},
    {"/charts.js", JAVASCRIPT, charts_js},
    {"/elements.js", JAVASCRIPT, elements_js},
    {"/format.js", JAVASCRIPT, format_js},
    {"/", HTML, index_html},
    {"/nodes.js", JAVASCRIPT, nodes_js},
    {"/page.css", CSS, page_css},
    {"/page.js", JAVASCRIPT, page_js},
    {"/quality.js", JAVASCRIPT, quality_js},
    {"/security.js", JAVASCRIPT, security_js},
    {"/text.js", JAVASCRIPT, text_js},
    {"/verdict.js", JAVASCRIPT, verdict_js},
    {NULL, NULL, NULL},
};
