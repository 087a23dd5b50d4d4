# What a static program needs beside Debian's archives. Every build compiles it, so that the
# compilers and linters see it; only a build with TENURE_PORTABLE links it.
add_library(portable OBJECT host.c no_gnutls.c old_filters.c)
# Only the archives call these functions, which link-time optimisation would take for unused.
set_target_properties(portable PROPERTIES INTERPROCEDURAL_OPTIMIZATION OFF)

add_library(Tenure::portable INTERFACE IMPORTED GLOBAL)
if(TENURE_PORTABLE)
    # -static-pie is given as a library, so that it follows CMake's -pie and overrides it.
    target_link_libraries(Tenure::portable INTERFACE $<TARGET_OBJECTS:portable> -static-pie)
    target_link_options(Tenure::portable INTERFACE -Wl,--gc-sections,--wrap=dlopen,--wrap=syscall
        -Wl,--wrap=__clone3,--wrap=faccessat
        -Wl,--wrap=X509_get_default_cert_file,--wrap=X509_get_default_cert_area)
    set_property(TARGET PkgConfig::OPENSSL APPEND
        PROPERTY INTERFACE_LINK_LIBRARIES -l:libz.a -l:libzstd.a)
endif()
