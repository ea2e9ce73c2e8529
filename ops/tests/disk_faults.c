// Preloaded into a node. Its disk is slow, stalled or full, or its clock is wrong, while a file in its directory says so.
// CLOCK_SHIFT_SECONDS moves its clock to another date.
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int fdatasync(int file) {
    while (access("disk-is-stalled", F_OK) == 0) {
        usleep(10000);
    }
    if (access("disk-is-slow", F_OK) == 0) {
        usleep(150000);
    }
    if (access("disk-is-full", F_OK) == 0) {
        errno = ENOSPC;
        return -1;
    }
    return syscall(SYS_fdatasync, file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time), error = errno;
    if (result == 0 && clock == CLOCK_REALTIME && access("clock-is-behind", F_OK) == 0) {
        time->tv_sec -= 60;
    }
    if (result == 0 && clock == CLOCK_REALTIME && access("clock-is-ahead", F_OK) == 0) {
        time->tv_sec += 3600;
    }
    const char *shift = clock == CLOCK_REALTIME ? getenv("CLOCK_SHIFT_SECONDS") : NULL;
    if (result == 0 && shift) {
        time->tv_sec += atoll(shift);
    }
    errno = error;
    return result;
}
