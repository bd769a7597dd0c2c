// Steps the wall clock of a process by the seconds that the link "step" in its folder has as its target. For LD_PRELOAD.
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    char seconds[32] = {0};
    if (clock == CLOCK_REALTIME && readlinkat(AT_FDCWD, "step", seconds, sizeof seconds - 1) > 0) {
        time->tv_sec += atol(seconds);
    }
    return result;
}
