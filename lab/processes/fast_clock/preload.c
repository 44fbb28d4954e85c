/* Gives a faster clock to a program that reaches the kernel through the C library. LD_PRELOAD names this library.
 *
 * Its functions take the place of those that read the time or wait. Readings run ahead of the machine's, and timeouts
 * are converted back before the real function gets them. The settings are in the environment:
 *
 *   FAST_CLOCK_SPEED             how many times faster the clock runs; at least 1
 *   FAST_CLOCK_ORIGIN            the Unix time, in nanoseconds, at which the time of day equals the machine's
 *   FAST_CLOCK_MONOTONIC_ORIGIN  the same for the monotonic clocks, so that all processes agree about them too
 */
#define _GNU_SOURCE
#undef _FORTIFY_SOURCE /* it would define some of these functions in the headers */
#include <dlfcn.h>
#include <linux/futex.h>
#include <mqueue.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/select.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <threads.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000L
#define MICROSECOND 1000L
#define CANNOT_EXECUTE 126

/* The C library's function of this name. */
#define REAL(name) ({                            \
    static __typeof__(name) *function;           \
    if (!function) function = find_real(#name);  \
    function;                                    \
})

static void *find_real(const char *name) {
#ifdef __GLIBC__
    /* Condition variables changed in this version, and `dlsym` may find the functions for the old ones. */
    void *function = dlvsym(RTLD_NEXT, name, "GLIBC_2.3.2");
    if (function) return function;
#endif
    return dlsym(RTLD_NEXT, name);
}

/* Settings */

/* The speed is a fixed-point number, as in loader.c. */
#define SPEED_UNIT 0x1000000
static int64_t speed = SPEED_UNIT;
static int64_t wall_origin;
static int64_t monotonic_origin;

static const char *setting(const char *name) {
    const char *value = getenv(name);
    if (value) return value;
    fprintf(stderr, "%s: the faster clock needs this environment variable\n", name);
    _exit(CANNOT_EXECUTE);
}

__attribute__((constructor)) static void set_clock(void) {
    wall_origin = atoll(setting("FAST_CLOCK_ORIGIN"));
    monotonic_origin = atoll(setting("FAST_CLOCK_MONOTONIC_ORIGIN"));
    speed = atof(setting("FAST_CLOCK_SPEED")) * SPEED_UNIT;
}

/* Conversions. A span is a length of time, and a moment is a reading of a clock. */

typedef __int128 nanoseconds; /* programs write "never" as the largest number of seconds */

static nanoseconds from_timespec(const struct timespec *time) {
    return (nanoseconds)time->tv_sec * SECOND + time->tv_nsec;
}

static nanoseconds from_timeval(const struct timeval *time) {
    return (nanoseconds)time->tv_sec * SECOND + time->tv_usec * MICROSECOND;
}

static struct timespec to_timespec(nanoseconds time) { return (struct timespec){time / SECOND, time % SECOND}; }

static struct timeval to_timeval(nanoseconds time) {
    return (struct timeval){time / SECOND, time % SECOND / MICROSECOND};
}

/* These two take any unit. Zero and negative spans have special meanings, which must neither appear nor vanish. */
static __int128 shorter(__int128 span) { return span > 0 ? (span * SPEED_UNIT + speed - 1) / speed : span; }

static __int128 longer(__int128 span) { return span > 0 ? span * speed / SPEED_UNIT : span; }

/* A condition variable does not reveal its clock, but only a time of day is more than 30 years. */
static nanoseconds origin_of(nanoseconds moment) {
    return moment > (nanoseconds)SECOND * SECOND ? wall_origin : monotonic_origin;
}

static struct timespec fast_moment(const struct timespec *real) {
    nanoseconds moment = from_timespec(real), origin = origin_of(moment);
    return to_timespec(origin + longer(moment - origin));
}

static struct timespec real_moment(const struct timespec *fast) {
    nanoseconds moment = from_timespec(fast), origin = origin_of(moment);
    return to_timespec(origin + shorter(moment - origin));
}

static struct timespec fast_span(const struct timespec *real) { return to_timespec(longer(from_timespec(real))); }

static struct timespec real_span(const struct timespec *fast) { return to_timespec(shorter(from_timespec(fast))); }

static struct timeval fast_timeval(const struct timeval *real) { return to_timeval(longer(from_timeval(real))); }

static struct timeval real_timeval(const struct timeval *fast) {
    return to_timeval(shorter(from_timeval(fast) / MICROSECOND) * MICROSECOND);
}

/* A pointer to a converted copy, which lasts until the end of the block. Null stays null. */
#define CONVERTED(convert, pointer) ((pointer) ? (__typeof__(convert(pointer))[]){convert(pointer)} : NULL)
#define SPAN(pointer) CONVERTED(real_span, pointer)
#define MOMENT(pointer) CONVERTED(real_moment, pointer)

/* Reading the time */

int clock_gettime(clockid_t clock, struct timespec *time) {
    int error = REAL(clock_gettime)(clock, time);
    bool is_processor_time = clock < 0 || clock == CLOCK_PROCESS_CPUTIME_ID || clock == CLOCK_THREAD_CPUTIME_ID;
    if (!error && !is_processor_time) *time = fast_moment(time);
    return error;
}

int timespec_get(struct timespec *time, int base) {
    if (base != TIME_UTC) return REAL(timespec_get)(time, base);
    return clock_gettime(CLOCK_REALTIME, time) ? 0 : base;
}

int gettimeofday(struct timeval *time, void *zone) {
    struct timeval *volatile wanted = time; /* it may be null, although the header says otherwise */
    int error = REAL(gettimeofday)(time, zone);
    struct timespec now;
    if (!error && wanted && clock_gettime(CLOCK_REALTIME, &now) == 0) *time = to_timeval(from_timespec(&now));
    return error;
}

time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (result) *result = now.tv_sec;
    return now.tv_sec;
}

/* Sleeping */

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left) {
    if (flags & TIMER_ABSTIME) return REAL(clock_nanosleep)(clock, flags, MOMENT(time), left);
    int error = REAL(clock_nanosleep)(clock, flags, SPAN(time), left);
    if (error && left) *left = fast_span(left);
    return error;
}

int nanosleep(const struct timespec *span, struct timespec *left) {
    int error = REAL(nanosleep)(SPAN(span), left);
    if (error && left) *left = fast_span(left);
    return error;
}

int thrd_sleep(const struct timespec *span, struct timespec *left) {
    int error = REAL(thrd_sleep)(SPAN(span), left);
    if (error && left) *left = fast_span(left);
    return error;
}

int usleep(useconds_t microseconds) { return REAL(usleep)(shorter(microseconds)); }

unsigned sleep(unsigned seconds) {
    struct timespec left = {0};
    return nanosleep(&(struct timespec){seconds, 0}, &left) ? left.tv_sec : 0;
}

/* Waiting for files and signals */

int poll(struct pollfd *files, nfds_t count, int milliseconds) {
    return REAL(poll)(files, count, shorter(milliseconds));
}

int ppoll(struct pollfd *files, nfds_t count, const struct timespec *span, const sigset_t *mask) {
    return REAL(ppoll)(files, count, SPAN(span), mask);
}

/* Programs that were compiled with _FORTIFY_SOURCE call these two instead. */
int __poll_chk(struct pollfd *files, nfds_t count, int milliseconds, size_t size) {
    return REAL(__poll_chk)(files, count, shorter(milliseconds), size);
}

int __ppoll_chk(struct pollfd *files, nfds_t count, const struct timespec *span, const sigset_t *mask, size_t size) {
    return REAL(__ppoll_chk)(files, count, SPAN(span), mask, size);
}

int epoll_wait(int epoll, struct epoll_event *events, int count, int milliseconds) {
    return REAL(epoll_wait)(epoll, events, count, shorter(milliseconds));
}

int epoll_pwait(int epoll, struct epoll_event *events, int count, int milliseconds, const sigset_t *mask) {
    return REAL(epoll_pwait)(epoll, events, count, shorter(milliseconds), mask);
}

int epoll_pwait2(int epoll, struct epoll_event *events, int count, const struct timespec *span, const sigset_t *mask) {
    return REAL(epoll_pwait2)(epoll, events, count, SPAN(span), mask);
}

int select(int count, fd_set *reading, fd_set *writing, fd_set *failing, struct timeval *span) {
    struct timeval *left = CONVERTED(real_timeval, span);
    int ready = REAL(select)(count, reading, writing, failing, left);
    if (span) *span = fast_timeval(left);
    return ready;
}

int pselect(int count, fd_set *reading, fd_set *writing, fd_set *failing, const struct timespec *span,
            const sigset_t *mask) {
    return REAL(pselect)(count, reading, writing, failing, SPAN(span), mask);
}

int sigtimedwait(const sigset_t *signals, siginfo_t *details, const struct timespec *span) {
    return REAL(sigtimedwait)(signals, details, SPAN(span));
}

int mq_timedsend(mqd_t queue, const char *message, size_t size, unsigned priority, const struct timespec *until) {
    return REAL(mq_timedsend)(queue, message, size, priority, MOMENT(until));
}

ssize_t mq_timedreceive(mqd_t queue, char *message, size_t size, unsigned *priority, const struct timespec *until) {
    return REAL(mq_timedreceive)(queue, message, size, priority, MOMENT(until));
}

static bool is_socket_timeout(int level, int option, socklen_t size) {
    return level == SOL_SOCKET && (option == SO_RCVTIMEO || option == SO_SNDTIMEO) && size == sizeof(struct timeval);
}

int setsockopt(int socket, int level, int option, const void *value, socklen_t size) {
    const void *real = is_socket_timeout(level, option, size) ? CONVERTED(real_timeval, value) : value;
    return REAL(setsockopt)(socket, level, option, real, size);
}

int getsockopt(int socket, int level, int option, void *value, socklen_t *size) {
    int error = REAL(getsockopt)(socket, level, option, value, size);
    if (!error && is_socket_timeout(level, option, *size)) *(struct timeval *)value = fast_timeval(value);
    return error;
}

/* Waiting for other threads */

int sem_timedwait(sem_t *semaphore, const struct timespec *until) {
    return REAL(sem_timedwait)(semaphore, MOMENT(until));
}

int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *until) {
    return REAL(sem_clockwait)(semaphore, clock, MOMENT(until));
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *until) {
    return REAL(pthread_cond_timedwait)(condition, mutex, MOMENT(until));
}

int pthread_cond_clockwait(pthread_cond_t *condition, pthread_mutex_t *mutex, clockid_t clock,
                           const struct timespec *until) {
    return REAL(pthread_cond_clockwait)(condition, mutex, clock, MOMENT(until));
}

int pthread_mutex_timedlock(pthread_mutex_t *mutex, const struct timespec *until) {
    return REAL(pthread_mutex_timedlock)(mutex, MOMENT(until));
}

int pthread_mutex_clocklock(pthread_mutex_t *mutex, clockid_t clock, const struct timespec *until) {
    return REAL(pthread_mutex_clocklock)(mutex, clock, MOMENT(until));
}

int pthread_timedjoin_np(pthread_t thread, void **result, const struct timespec *until) {
    return REAL(pthread_timedjoin_np)(thread, result, MOMENT(until));
}

int pthread_clockjoin_np(pthread_t thread, void **result, clockid_t clock, const struct timespec *until) {
    return REAL(pthread_clockjoin_np)(thread, result, clock, MOMENT(until));
}

int pthread_rwlock_timedrdlock(pthread_rwlock_t *lock, const struct timespec *until) {
    return REAL(pthread_rwlock_timedrdlock)(lock, MOMENT(until));
}

int pthread_rwlock_timedwrlock(pthread_rwlock_t *lock, const struct timespec *until) {
    return REAL(pthread_rwlock_timedwrlock)(lock, MOMENT(until));
}

int pthread_rwlock_clockrdlock(pthread_rwlock_t *lock, clockid_t clock, const struct timespec *until) {
    return REAL(pthread_rwlock_clockrdlock)(lock, clock, MOMENT(until));
}

int pthread_rwlock_clockwrlock(pthread_rwlock_t *lock, clockid_t clock, const struct timespec *until) {
    return REAL(pthread_rwlock_clockwrlock)(lock, clock, MOMENT(until));
}

int cnd_timedwait(cnd_t *condition, mtx_t *mutex, const struct timespec *until) {
    return REAL(cnd_timedwait)(condition, mutex, MOMENT(until));
}

int mtx_timedlock(mtx_t *mutex, const struct timespec *until) { return REAL(mtx_timedlock)(mutex, MOMENT(until)); }

/* Timers */

static struct itimerspec real_timer(const struct itimerspec *fast, bool is_absolute) {
    struct timespec first = is_absolute ? real_moment(&fast->it_value) : real_span(&fast->it_value);
    return (struct itimerspec){.it_interval = real_span(&fast->it_interval), .it_value = first};
}

/* Converts what a call has said about a timer, unless the call has failed. Returns `error`. */
static int report_timer(int error, struct itimerspec *timer) {
    if (!error && timer) *timer = (struct itimerspec){fast_span(&timer->it_interval), fast_span(&timer->it_value)};
    return error;
}

int timerfd_settime(int file, int flags, const struct itimerspec *timer, struct itimerspec *old) {
    struct itimerspec real = real_timer(timer, flags & TFD_TIMER_ABSTIME);
    return report_timer(REAL(timerfd_settime)(file, flags, &real, old), old);
}

int timerfd_gettime(int file, struct itimerspec *timer) {
    return report_timer(REAL(timerfd_gettime)(file, timer), timer);
}

int timer_settime(timer_t id, int flags, const struct itimerspec *timer, struct itimerspec *old) {
    struct itimerspec real = real_timer(timer, flags & TIMER_ABSTIME);
    return report_timer(REAL(timer_settime)(id, flags, &real, old), old);
}

int timer_gettime(timer_t id, struct itimerspec *timer) { return report_timer(REAL(timer_gettime)(id, timer), timer); }

static struct itimerval real_itimer(const struct itimerval *fast) {
    return (struct itimerval){real_timeval(&fast->it_interval), real_timeval(&fast->it_value)};
}

static struct itimerval fast_itimer(const struct itimerval *real) {
    return (struct itimerval){fast_timeval(&real->it_interval), fast_timeval(&real->it_value)};
}

#ifndef __GLIBC__
typedef int __itimer_which_t;
#endif

/* The other kinds of timer count processor time. */
int setitimer(__itimer_which_t kind, const struct itimerval *timer, struct itimerval *old) {
    if (kind != ITIMER_REAL) return REAL(setitimer)(kind, timer, old);
    int error = REAL(setitimer)(kind, CONVERTED(real_itimer, timer), old);
    if (!error && old) *old = fast_itimer(old);
    return error;
}

int getitimer(__itimer_which_t kind, struct itimerval *timer) {
    int error = REAL(getitimer)(kind, timer);
    if (!error && kind == ITIMER_REAL) *timer = fast_itimer(timer);
    return error;
}

unsigned alarm(unsigned seconds) {
    struct itimerval old = {0};
    setitimer(ITIMER_REAL, &(struct itimerval){.it_value = {seconds, 0}}, &old);
    return old.it_value.tv_sec + (old.it_value.tv_usec > 0);
}

/* Rust, Erlang and C++ wait for futexes through this function. All these calls have the timeout in fourth place. */
long syscall(long number, ...) {
    long arguments[6];
    va_list list;
    va_start(list, number);
    for (int index = 0; index < 6; index++) arguments[index] = va_arg(list, long);
    va_end(list);
    if (number == SYS_clock_gettime) return clock_gettime(arguments[0], (struct timespec *)arguments[1]);

    long timeout = arguments[3];
    int command = arguments[1] & FUTEX_CMD_MASK;
    struct timespec real;
    if (number == SYS_futex && timeout && (command == FUTEX_WAIT || command == FUTEX_WAIT_BITSET)) {
        const struct timespec *fast = (struct timespec *)timeout;
        real = command == FUTEX_WAIT ? real_span(fast) : real_moment(fast);
        timeout = (long)&real;
    } else if (number == SYS_epoll_wait || number == SYS_epoll_pwait) {
        timeout = shorter((int)timeout);
    }
    return REAL(syscall)(number, arguments[0], arguments[1], arguments[2], timeout, arguments[4], arguments[5]);
}
