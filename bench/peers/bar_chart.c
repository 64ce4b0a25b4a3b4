/* bar_chart.c: prints a bar chart for page.py. The argument lists the bars (chart_put_bars()). */
#include <err.h>

#include "bench/util/chart.h"

int main(int argc, char **argv)
{
    json_t *bars = argc == 2 ? json_loads(argv[1], 0, NULL) : NULL;
    if (!json_is_array(bars))
        errx(2, "the only argument must be a JSON array of bars");
    chart_put_bars(stdout, bars);
    json_decref(bars);
    return 0;
}
