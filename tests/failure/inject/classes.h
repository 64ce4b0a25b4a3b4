/* classes.h: the named classes of injected failure. */
#ifndef KHO_TESTS_FAILURE_INJECT_CLASSES_H
#define KHO_TESTS_FAILURE_INJECT_CLASSES_H

#include "tests/failure/inject/failure.h"

enum { CLASSES_MAX = 96 };

/* Fills `ret_classes` with all classes, at most CLASSES_MAX, and returns their number. */
uint32_t classes_all(struct failure_class *ret_classes);

#endif
