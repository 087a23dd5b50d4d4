# The image of the chaos test's gateway: that of a node, with a program of its user's beside it.
#
# `tenure-build` is the stage `build` of the product's Dockerfile, `tenure` its last one. The release
# build will not do: link-time optimisation would bypass the recorder.
FROM tenure-build AS build
COPY CMakeLists.txt gateway.c recorder.c recorder.h /src/tests/chaos/gateway/
RUN cd /src \
 && echo 'add_subdirectory(tests/chaos/gateway)' >> CMakeLists.txt \
 && cmake --preset dev -DTENURE_TESTS=OFF \
 && cmake --build --preset dev --target chaos_gateway

FROM tenure
COPY --from=build /src/build/dev/chaos_gateway /usr/bin/
