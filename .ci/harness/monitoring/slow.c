/* For LD_PRELOAD. Each sync takes as many milliseconds as the file "delay" has bytes, and the wall clock is
   AHEAD seconds ahead. */
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t id, struct timespec *now)
{
    int result = syscall(SYS_clock_gettime, id, now);
    if (id == CLOCK_REALTIME && getenv("AHEAD"))
        now->tv_sec += atoi(getenv("AHEAD"));
    return result;
}

int fdatasync(int file)
{
    struct stat delay;
    if (stat("delay", &delay) == 0)
        usleep(1000 * delay.st_size);
    return fsync(file);
}
