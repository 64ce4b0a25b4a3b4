/* field_name.h: the names of CSV's columns and of JSON's members, as --key gives them. */
#ifndef KHO_CLIENT_TOOLS_OPS_FORMAT_FIELD_NAME_H
#define KHO_CLIENT_TOOLS_OPS_FORMAT_FIELD_NAME_H

#include <stdbool.h>

/* Returns true if two names differ at most in letter case, Unicode form, white space and the
 * apostrophes of marks (csv_row.h). */
bool field_names_equal(const char *a, const char *b);

enum { FIELD_ADVICE_MAX = 400 };
/* Appends "--key NAME" to a list of such options, which ends with "..." once it is full. */
void field_name_advise(char advice[FIELD_ADVICE_MAX], const char *name);

#endif
