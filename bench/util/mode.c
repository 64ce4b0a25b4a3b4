/* mode.c: the names of the collection modes in options and reports. */
#include "bench/util/mode.h"

#include <string.h>

const char *mode_name(enum kho_mode mode)
{
    return mode == KHO_MODE_CAS ? "cas" : "register";
}

bool mode_parse(const char *text, void *ret_mode)
{
    enum kho_mode mode = strcmp(text, "cas") == 0 ? KHO_MODE_CAS : KHO_MODE_REGISTER;
    *(enum kho_mode *)ret_mode = mode;
    return strcmp(text, mode_name(mode)) == 0;
}

void mode_report(struct report *report, enum kho_mode mode)
{
    json_object_set_new(report->root, "mode", json_string(mode_name(mode)));
    report_line(report, "Mode", "%s", mode_name(mode));
}
