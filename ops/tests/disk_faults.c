// Preloaded into a node. Its disk is slow or full while a file in its directory says so.
#include <errno.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    if (access("disk-is-slow", F_OK) == 0) {
        usleep(150000);
    }
    if (access("disk-is-full", F_OK) == 0) {
        errno = ENOSPC;
        return -1;
    }
    return syscall(SYS_fdatasync, file);
}
