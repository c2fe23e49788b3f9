/* An object file for Windows has at most 32,767 sections, so the SDK's object cannot have a section for each function.
 * The sections .rdata$.refptr.* stay apart, because ../Library.cmake changes their flags. */
OUTPUT_FORMAT(pe-x86-64)
SECTIONS
{
    .text : { *(.text .text$*) }
    .data : { *(.data .data$*) }
    .rdata : { *(.rdata .rdata$[!.]*) }
    .pdata : { *(.pdata .pdata$*) }
    .xdata : { *(.xdata .xdata$*) }
    .bss : { *(.bss .bss$* COMMON) }
}
