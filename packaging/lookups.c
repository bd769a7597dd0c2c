/* A static glibc still loads the modules that /etc/nsswitch.conf names, such as myhostname, resolve or mdns4_minimal.
 * They bring the system's glibc with them, and if that has another version, the program dies of SIGFPE.
 * "files" and "dns" are built in since glibc 2.34. */
#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "a static program needs glibc 2.34 or newer"
#endif

__attribute__((constructor)) static void use_no_modules(void) { __nss_configure_lookup("hosts", "files dns"); }
