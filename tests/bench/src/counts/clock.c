// Preloaded into the nodes whose instructions are counted. It slows their clocks down, so that no timer
// fires during a count: no hedged request, no gossip, no checkpoint. It is C because it replaces functions of libc.
//
// The file $BENCH_CLOCK holds two Unix times in nanoseconds: when the slow period begins and ends.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>

#define FACTOR 1000
#define SECOND 1000000000
// A longer wait lasts this long, so that no product overflows.
#define WAIT_MAX_SECONDS 1000

static const volatile struct { int64_t from, until; } *slow;
static long (*real_syscall)(long, ...);
// The Unix time at which CLOCK_MONOTONIC was 0.
static int64_t boot;

// Valgrind keeps signal 64 for itself, and a node that cannot listen for SIGRTMAX does not start.
int __libc_current_sigrtmax(void) { return 63; }

static int64_t to_ns(const struct timespec *t) { return t->tv_sec * SECOND + t->tv_nsec; }
static struct timespec from_ns(int64_t ns) { return (struct timespec){ns / SECOND, ns % SECOND}; }

static int64_t real_now(clockid_t clock) {
    struct timespec t;
    real_syscall(SYS_clock_gettime, clock, &t);
    return to_ns(&t);
}

__attribute__((constructor)) static void start(void) {
    real_syscall = dlsym(RTLD_NEXT, "syscall");
    slow = mmap(NULL, sizeof *slow, PROT_READ, MAP_SHARED, open(getenv("BENCH_CLOCK"), O_RDONLY | O_CLOEXEC), 0);
    if (slow == MAP_FAILED) abort();
    boot = real_now(CLOCK_REALTIME) - real_now(CLOCK_MONOTONIC);
}

// How far the clocks of the node are behind at this real time of CLOCK_MONOTONIC.
static int64_t lag(int64_t now) {
    int64_t slowed = (boot + now < slow->until ? boot + now : slow->until) - slow->from;
    return slowed > 0 ? slowed - slowed / FACTOR : 0;
}

// The real duration of a wait that begins at this real time of CLOCK_MONOTONIC.
static int64_t stretched(int64_t ns, int64_t now) {
    int64_t most = (int64_t)WAIT_MAX_SECONDS * SECOND;
    if (boot + now < slow->from || boot + now >= slow->until) return ns;
    return (ns < most ? ns : most) * FACTOR;
}

int clock_gettime(clockid_t clock, struct timespec *t) {
    if (!real_syscall) start();
    if (clock != CLOCK_MONOTONIC && clock != CLOCK_REALTIME) return real_syscall(SYS_clock_gettime, clock, t);
    int64_t now = real_now(CLOCK_MONOTONIC);
    *t = from_ns((clock == CLOCK_REALTIME ? boot : 0) + now - lag(now));
    return 0;
}

int epoll_wait(int fd, struct epoll_event *events, int count, int ms) {
    if (ms > 0) ms = stretched(ms * 1000000L, real_now(CLOCK_MONOTONIC)) / 1000000;
    return epoll_pwait(fd, events, count, ms, NULL);
}

// The locks and condition variables of Rust call futex through this function.
long syscall(long number, ...) {
    long a[6];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++) a[i] = va_arg(list, long);
    va_end(list);
    if (!real_syscall) start();

    struct timespec timeout;
    int operation = number == SYS_futex ? (int)a[1] & FUTEX_CMD_MASK : -1;
    if ((operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET) && a[3]) {
        int64_t now = real_now(CLOCK_MONOTONIC), given = to_ns((struct timespec *)a[3]);
        // FUTEX_WAIT takes a duration, FUTEX_WAIT_BITSET a deadline
        int64_t left = operation == FUTEX_WAIT ? given : given - (now - lag(now));
        timeout = from_ns((operation == FUTEX_WAIT ? 0 : now) + stretched(left > 0 ? left : 0, now));
        a[3] = (long)&timeout;
    }
    return real_syscall(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}
