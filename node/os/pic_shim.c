/* Lets libraft's static archive be linked into a shared library.
 *
 * The archive was compiled for executables, and accesses two variables of the C library (stderr and
 * __progname) directly, which a shared library cannot. The linker redirects those references
 * (--wrap) to the copies here, which are set when the library is loaded. */
#include <stdio.h>

extern FILE *real_stderr __asm__("__real_stderr");
extern char *real_progname __asm__("__real___progname");

FILE *program_stderr __asm__("__wrap_stderr");
char *program_name __asm__("__wrap___progname");

[[gnu::constructor]] static void copy(void)
{
    program_stderr = real_stderr;
    program_name = real_progname;
}
