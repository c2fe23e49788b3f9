/* Makes these functions those of the Universal C Runtime. MinGW-w64 would link its own, which are
 * less accurate: its pow(10, -2) is not 0.01. Lua's DLL is built with this file too. */
#define FORWARD(name) __asm__(".text\n.globl " #name "\n" #name ": jmp *__imp_" #name "(%rip)")

FORWARD(pow);
FORWARD(exp);
FORWARD(log);
FORWARD(sin);
FORWARD(cos);
FORWARD(atan2);
