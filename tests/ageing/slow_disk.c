/*
 * Delays every fdatasync of a process while the file that SLOW_DISK names exists. Loaded by LD_PRELOAD.
 */
#define _GNU_SOURCE

#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static const useconds_t DELAY_MICROSECONDS = 150000;

int fdatasync(int file) {
    const char *switch_path = getenv("SLOW_DISK");
    if (switch_path && access(switch_path, F_OK) == 0) {
        usleep(DELAY_MICROSECONDS);
    }
    return (int)syscall(SYS_fdatasync, file);
}
