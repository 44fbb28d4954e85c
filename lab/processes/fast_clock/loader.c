/* Runs an unmodified Go program with a faster clock, on Linux on x86-64.
 *
 * Go reads the time through the vDSO, and waits with system calls of its own, so a preloaded library such as
 * preload.c cannot reach it. This loader therefore does the work of `execve` itself:
 *
 * 1. It maps the program into this process. The file on the disk stays as it is.
 * 2. It patches the places where Go's runtime waits, `futex` and `epoll_pwait`, to shorten their timeouts.
 * 3. It gives the program a copy of the vDSO whose `clock_gettime` runs faster.
 * 4. It jumps to the program's entry point, with the stack that the kernel has prepared.
 *
 * All arguments are the program's. The settings are in the environment, because /proc/self/exe still names the
 * loader, and a program that starts itself again in this way must get the same clock:
 *
 *   FAST_CLOCK_PROGRAM  the path of the program
 *   FAST_CLOCK_SPEED    how many times faster its clock runs; at least 1
 *   FAST_CLOCK_ORIGIN   the Unix time, in nanoseconds, at which its time of day equals the machine's
 *   FAST_CLOCK_CHECK    if this is set, the loader exits instead of step 4
 *
 * If the program cannot be loaded, the loader prints the reason, and exits with 126, as a shell does.
 */
#define _GNU_SOURCE
#include <elf.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#define PAGE 4096UL
#define SECOND 1000000000L
#define SEGMENTS_MAX 32
#define CANNOT_EXECUTE 126
#define COUNT(array) (sizeof(array) / sizeof(*(array)))
#define QUOTE(text) #text
#define STRING(macro) QUOTE(macro)

static uintptr_t page_start(uintptr_t address) { return address & ~(PAGE - 1); }

static uintptr_t page_end(uintptr_t address) { return page_start(address + PAGE - 1); }

static _Noreturn void fail(const char *subject, const char *problem) {
    fprintf(stderr, "%s: %s\n", subject, problem);
    exit(CANNOT_EXECUTE);
}

/* The clock */

/* The speed is a fixed-point number, because the code that uses it must not touch Go's floating-point registers. */
#define SPEED_UNIT 0x1000000
__attribute__((used)) static int64_t speed;

/* The readings of the two clocks, in nanoseconds, from which they run faster. */
static int64_t wall_origin;
static int64_t monotonic_origin;

static int (*true_clock_gettime)(clockid_t, struct timespec *);

static int64_t nanoseconds_of(const struct timespec *time) { return time->tv_sec * SECOND + time->tv_nsec; }

/* The program's threads call this. They do not belong to the loader's C library, so it must not use that. */
static int fast_clock_gettime(clockid_t clock, struct timespec *time) {
    int error = true_clock_gettime(clock, time);
    if (error || (clock != CLOCK_REALTIME && clock != CLOCK_MONOTONIC)) return error;

    int64_t origin = clock == CLOCK_REALTIME ? wall_origin : monotonic_origin;
    __int128 elapsed = nanoseconds_of(time) - origin;
    int64_t now = origin + (int64_t)(elapsed * speed / SPEED_UNIT);
    time->tv_sec = now / SECOND;
    time->tv_nsec = now % SECOND;
    return 0;
}

/* Returns a copy of the vDSO whose symbols lead to the functions of the real one, except for `clock_gettime`. */
static void *create_fast_vdso(void) {
    char *real = (char *)getauxval(AT_SYSINFO_EHDR);
    if (!real) fail("the kernel", "it provides no vDSO");
    const Elf64_Ehdr *header = (Elf64_Ehdr *)real;
    size_t size = header->e_shoff + header->e_shnum * sizeof(Elf64_Shdr);
    char *copy = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (copy == MAP_FAILED) fail("the copy of the vDSO", strerror(errno));
    memcpy(copy, real, size);

    const Elf64_Shdr *sections = (Elf64_Shdr *)(copy + header->e_shoff);
    for (const Elf64_Shdr *table = sections; table < sections + header->e_shnum; table++) {
        if (table->sh_type != SHT_DYNSYM) continue;
        const char *names = copy + sections[table->sh_link].sh_offset;
        Elf64_Sym *symbols = (Elf64_Sym *)(copy + table->sh_offset);
        for (Elf64_Sym *symbol = symbols; symbol < symbols + table->sh_size / sizeof *symbols; symbol++) {
            if (ELF64_ST_TYPE(symbol->st_info) != STT_FUNC) continue;
            uintptr_t function = (uintptr_t)real + symbol->st_value;
            if (strcmp(names + symbol->st_name, "__vdso_clock_gettime") == 0) {
                true_clock_gettime = (int (*)(clockid_t, struct timespec *))function;
                function = (uintptr_t)fast_clock_gettime;
            }
            symbol->st_value = function - (uintptr_t)copy; /* a symbol is an offset, which may wrap around */
        }
    }
    if (!true_clock_gettime) fail("the kernel", "its vDSO has no clock_gettime");
    return copy;
}

/* Timeouts
 *
 * Each stub is called in place of some instructions just before a `syscall`. It does their work, and shortens the
 * timeout, which is the fourth argument, in r10. It may change only rcx and r11, which `syscall` overwrites anyway.
 */

void futex_stub(void), epoll_stub(void), any_syscall_stub(void);

__asm__(
    ".pushsection .text\n"
    ".intel_syntax noprefix\n"

    /* Replaces `mov eax, SYS_futex`. r10 is null, or points to a timespec that Go fills in for each call. */
    "futex_stub:\n"
    "    test r10, r10\n"
    "    jz 1f\n"
    "    mov r11, rdx\n"
    "    imul rax, [r10], 1000000000\n" /* in nanoseconds */
    "    add rax, [r10 + 8]\n"
    "    mov ecx, " STRING(SPEED_UNIT) "\n" /* divided by the speed */
    "    mul rcx\n"
    "    div qword ptr [rip + speed]\n"
    "    mov ecx, 1000000000\n" /* in seconds and nanoseconds again */
    "    xor edx, edx\n"
    "    div rcx\n"
    "    mov [r10], rax\n"
    "    mov [r10 + 8], rdx\n"
    "    mov rdx, r11\n"
    "1:  mov eax, 202\n"
    "    ret\n"

    /* Replaces `mov eax, SYS_epoll_pwait`. r10d has milliseconds, or is negative for no timeout. */
    "epoll_stub:\n"
    "    test r10d, r10d\n"
    "    jle 1f\n"
    "    mov r11, rdx\n"
    "    lea eax, [r10 - 1]\n" /* round up, because the runtime would spin with a timeout of 0 */
    "    mov ecx, " STRING(SPEED_UNIT) "\n"
    "    mul rcx\n"
    "    div qword ptr [rip + speed]\n"
    "    lea r10, [rax + 1]\n"
    "    mov rdx, r11\n"
    "1:  mov eax, 281\n"
    "    ret\n"

    /* Replaces two moves in the function that makes any system call. rax has the call's number. */
    "any_syscall_stub:\n"
    "    mov rsi, rcx\n"
    "    mov rdi, rbx\n"
    "    cmp rax, 281\n"
    "    je epoll_stub\n"
    "    ret\n"

    ".att_syntax\n"
    ".popsection\n");

enum wait { FUTEX = 1, EPOLL = 2 };

/* A piece of Go's runtime that waits. Of its machine code, `replaced` bytes from `offset` on become a call. */
struct site {
    enum wait wait;
    const char *code;
    size_t size, offset, replaced;
    void (*stub)(void);
};

#define CODE(bytes) .code = bytes, .size = sizeof(bytes) - 1

/* Go's source has these in sys_linux_amd64.s and asm_linux_amd64.s. They are assembly, so they rarely change. */
static const struct site SITES[] = {
    /* runtime.futex: mov eax, 202; syscall; mov [rsp + 48], eax; ret */
    {FUTEX, CODE("\xb8\xca\x00\x00\x00\x0f\x05\x89\x44\x24\x30\xc3"), .replaced = 5, .stub = futex_stub},
    /* runtime.epollwait, before Go 1.20: mov eax, 281; syscall; mov [rsp + 32], eax; ret */
    {EPOLL, CODE("\xb8\x19\x01\x00\x00\x0f\x05\x89\x44\x24\x20\xc3"), .replaced = 5, .stub = epoll_stub},
    /* Syscall6, which later versions use instead: mov r10, rsi; mov rdx, rdi; mov rsi, rcx; mov rdi, rbx; syscall */
    {EPOLL, CODE("\x49\x89\xf2\x48\x89\xfa\x48\x89\xce\x48\x89\xdf\x0f\x05"), .offset = 6, .replaced = 6,
     .stub = any_syscall_stub},
};

/* A call reaches only 2 GiB, so it goes to one of these next to the program, which jumps on to the stub. */
struct __attribute__((packed)) trampoline {
    uint8_t jump[6];
    void (*target)(void);
};

static void write_call(uint8_t *place, size_t size, const struct trampoline *target) {
    enum { CALL = 0xe8, CALL_SIZE = 5, NOP = 0x90 };
    int32_t distance = (intptr_t)target - (intptr_t)(place + CALL_SIZE);
    memset(place, NOP, size);
    place[0] = CALL;
    memcpy(place + 1, &distance, sizeof distance);
}

/* Patches all sites in a segment of code. Returns the kinds of wait that it has found, as bits. */
static int patch_waits(uint8_t *code, size_t size, struct trampoline *trampolines) {
    int found = 0;
    for (size_t index = 0; index < COUNT(SITES); index++) {
        const struct site *site = &SITES[index];
        trampolines[index] = (struct trampoline){{0xff, 0x25}, site->stub}; /* jmp [rip] */
        uint8_t *match = code;
        while ((match = memmem(match, code + size - match, site->code, site->size))) {
            write_call(match + site->offset, site->replaced, &trampolines[index]);
            found |= site->wait;
            match += site->size;
        }
    }
    return found;
}

/* Loading */

/* An ELF file in memory. Its addresses count from `base`. A spare page follows it, at `spare`. */
struct image {
    const char *path;
    Elf64_Ehdr header;
    Elf64_Phdr segments[SEGMENTS_MAX];
    char interpreter[PATH_MAX]; /* the dynamic linker, or empty */
    uintptr_t base, start, spare;
};

static void read_headers(struct image *image, int file) {
    Elf64_Ehdr *header = &image->header;
    if (read(file, header, sizeof *header) != sizeof *header || memcmp(header->e_ident, ELFMAG, SELFMAG) != 0)
        fail(image->path, "it is not a compiled program");
    if (header->e_ident[EI_CLASS] != ELFCLASS64 || header->e_machine != EM_X86_64)
        fail(image->path, "it is not a program for x86-64");
    ssize_t size = header->e_phnum * sizeof(Elf64_Phdr);
    if (header->e_phnum > SEGMENTS_MAX || pread(file, image->segments, size, header->e_phoff) != size)
        fail(image->path, "its program headers cannot be read");

    for (const Elf64_Phdr *segment = image->segments; segment < image->segments + header->e_phnum; segment++) {
        if (segment->p_type != PT_INTERP) continue;
        if (pread(file, image->interpreter, sizeof image->interpreter - 1, segment->p_offset) < 0)
            fail(image->path, strerror(errno));
    }
}

/* Reserves zeroed memory for all segments and the spare page. */
static void reserve_memory(struct image *image) {
    uintptr_t low = UINTPTR_MAX, high = 0;
    for (const Elf64_Phdr *segment = image->segments; segment < image->segments + image->header.e_phnum; segment++) {
        if (segment->p_type != PT_LOAD) continue;
        if (low == UINTPTR_MAX) low = page_start(segment->p_vaddr); /* ELF sorts them by address */
        high = page_end(segment->p_vaddr + segment->p_memsz);
    }
    bool is_fixed = image->header.e_type == ET_EXEC;
    int flags = MAP_PRIVATE | MAP_ANONYMOUS | (is_fixed ? MAP_FIXED_NOREPLACE : 0);
    void *start = mmap(is_fixed ? (void *)low : NULL, high - low + PAGE, PROT_READ | PROT_WRITE, flags, -1, 0);
    if (start == MAP_FAILED) fail(image->path, strerror(errno));
    image->start = (uintptr_t)start;
    image->base = image->start - low;
    image->spare = image->base + high;
}

static void map_segment(const struct image *image, const Elf64_Phdr *segment, int file) {
    uintptr_t start = page_start(image->base + segment->p_vaddr);
    uintptr_t end = image->base + segment->p_vaddr + segment->p_filesz;
    void *mapped = mmap((void *)start, end - start, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_FIXED, file,
                        page_start(segment->p_offset));
    if (mapped == MAP_FAILED) fail(image->path, strerror(errno));
    /* Variables without an initial value begin in the middle of the file's last page. */
    if (segment->p_memsz > segment->p_filesz) memset((void *)end, 0, page_end(end) - end);
}

/* Maps a file into memory, all of it writable. */
static void load(struct image *image, const char *path) {
    *image = (struct image){.path = path};
    int file = open(path, O_RDONLY);
    if (file < 0) fail(path, strerror(errno));
    read_headers(image, file);
    reserve_memory(image);
    for (const Elf64_Phdr *segment = image->segments; segment < image->segments + image->header.e_phnum; segment++) {
        if (segment->p_type == PT_LOAD && segment->p_filesz) map_segment(image, segment, file);
    }
    close(file);
}

static void patch_runtime(const struct image *image) {
    int found = 0;
    for (const Elf64_Phdr *segment = image->segments; segment < image->segments + image->header.e_phnum; segment++) {
        if (segment->p_type != PT_LOAD || !(segment->p_flags & PF_X)) continue;
        uint8_t *code = (uint8_t *)(image->base + segment->p_vaddr);
        found |= patch_waits(code, segment->p_filesz, (struct trampoline *)image->spare);
    }
    if (found != (FUTEX | EPOLL)) fail(image->path, "its version of Go is not supported");
}

static void protect(const struct image *image, uintptr_t address, size_t size, int protection) {
    uintptr_t start = page_start(address);
    if (mprotect((void *)start, address + size - start, protection) != 0) fail(image->path, strerror(errno));
}

/* Gives each segment the permissions that the file asks for. */
static void seal(const struct image *image) {
    for (const Elf64_Phdr *segment = image->segments; segment < image->segments + image->header.e_phnum; segment++) {
        if (segment->p_type != PT_LOAD || segment->p_flags & PF_W) continue;
        int protection = segment->p_flags & PF_X ? PROT_READ | PROT_EXEC : PROT_READ;
        protect(image, image->base + segment->p_vaddr, segment->p_memsz, protection);
    }
    protect(image, image->spare, PAGE, PROT_READ | PROT_EXEC);
}

/* Starting */

/* Changes an entry of the auxiliary vector, in which the kernel describes the program. It follows the environment. */
static void set_auxiliary(char **environment, uint64_t type, uintptr_t value) {
    while (*environment) environment++;
    for (Elf64_auxv_t *entry = (Elf64_auxv_t *)(environment + 1); entry->a_type != AT_NULL; entry++) {
        if (entry->a_type == type) entry->a_un.a_val = value;
    }
}

/* At an entry point, the stack begins with the number of arguments, and rdx is null or has a function for `atexit`. */
static _Noreturn void enter(const struct image *image, char **arguments) {
    __asm__ volatile("mov %0, %%rsp; xor %%edx, %%edx; jmp *%1"
                     :
                     : "S"(arguments - 1), "a"(image->base + image->header.e_entry)
                     : "memory");
    __builtin_unreachable();
}

static char *setting(const char *name) {
    char *value = getenv(name);
    if (!value) fail(name, "this environment variable is missing");
    return value;
}

static void set_clock(void) {
    speed = atof(setting("FAST_CLOCK_SPEED")) * SPEED_UNIT;
    if (speed < SPEED_UNIT) fail("FAST_CLOCK_SPEED", "it must be at least 1");
    wall_origin = atoll(setting("FAST_CLOCK_ORIGIN"));
    struct timespec now; /* Go never compares monotonic times of different processes */
    clock_gettime(CLOCK_MONOTONIC, &now);
    monotonic_origin = nanoseconds_of(&now);
}

int main(int count, char **arguments, char **environment) {
    static struct image program, linker;
    char *path = setting("FAST_CLOCK_PROGRAM");
    set_clock();

    load(&program, path);
    patch_runtime(&program);
    seal(&program);
    bool is_dynamic = program.interpreter[0] != '\0';
    if (is_dynamic) {
        load(&linker, program.interpreter);
        seal(&linker);
    }
    void *vdso = create_fast_vdso();
    if (getenv("FAST_CLOCK_CHECK")) return 0;

    if (count > 0) arguments[0] = path;
    set_auxiliary(environment, AT_PHDR, program.start + program.header.e_phoff);
    set_auxiliary(environment, AT_PHNUM, program.header.e_phnum);
    set_auxiliary(environment, AT_ENTRY, program.base + program.header.e_entry);
    set_auxiliary(environment, AT_BASE, linker.base);
    set_auxiliary(environment, AT_SYSINFO_EHDR, (uintptr_t)vdso);
    enter(is_dynamic ? &linker : &program, arguments);
}
