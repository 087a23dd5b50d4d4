/* Lets libraft's archive be part of a shared library.
 *
 * It was compiled for programs, which reach variables of the C library directly. A shared library
 * can't: the linker leads those two to copies of ours (--wrap), made when the library is loaded. */
#include <stdio.h>

extern FILE *real_stderr __asm__("__real_stderr");
extern char *real_progname __asm__("__real___progname");

FILE *program_stderr __asm__("__wrap_stderr");
char *program_name __asm__("__wrap___progname");

__attribute__((constructor)) static void copy(void)
{
    program_stderr = real_stderr;
    program_name = real_progname;
}
