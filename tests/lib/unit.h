/* unit.h: includes cmocka and the headers that it requires. */
#ifndef KHO_TESTS_LIB_UNIT_H
#define KHO_TESTS_LIB_UNIT_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka.h must come after the headers above. */
#include <cmocka.h>

#endif
