/* The debug build fails if a caller drops a result that is a signed integer, a bool or an enum,
 * because it may report a failure (cmake/dropped_status.cc). */
#pragma once

/* Exempts a function whose result never reports a failure that a caller must handle. The function's
 * comment must show why. To exempt one call instead, cast it to void, and give the reason. */
#if __has_attribute(myco_optional_result)
#define MYCO_OPTIONAL_RESULT __attribute__((myco_optional_result))
#else
#define MYCO_OPTIONAL_RESULT
#endif
