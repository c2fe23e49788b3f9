/* Go's runtime needs this function of bcryptprimitives.dll, which Windows 10 has and Wine 8 lacks. */
#include <windows.h>
/* This header needs the one above. */
#include <bcrypt.h>

__declspec(dllexport) BOOL WINAPI ProcessPrng(BYTE *bytes, SIZE_T size)
{
    return BCryptGenRandom(NULL, bytes, (ULONG)size, BCRYPT_USE_SYSTEM_PREFERRED_RNG) == 0;
}
