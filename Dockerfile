# The agent's image: `podman build .` or `docker build .`. `--platform linux/amd64` or `linux/arm64` cross-compiles.

# Debian 12 or 13 with rustup and a C compiler.
ARG BUILDER_IMAGE=docker.io/library/rust:1.95-slim-bookworm
# This machine, for builders that do not set BUILDPLATFORM: podman 4.3, and docker without buildx.
ARG BUILDER_PLATFORM=linux/amd64

# On other systems than Debian, `cargo xtask demo` and `cargo xtask test` run in this stage.
FROM --platform=${BUILDPLATFORM:-$BUILDER_PLATFORM} ${BUILDER_IMAGE} AS tools
RUN apt-get update && apt-get install --yes --no-install-recommends git tini \
    && git config --system safe.directory '*'

FROM tools AS build
ARG TARGETARCH
ARG PROFILE=release
WORKDIR /src
COPY . .
RUN set -e; \
    if [ -n "$TARGETARCH" ] && [ "$TARGETARCH" != "$(dpkg --print-architecture)" ]; then \
        cpu=$(echo "$TARGETARCH" | sed 's/amd64/x86_64/; s/arm64/aarch64/'); \
        apt-get update; apt-get install --yes --no-install-recommends "crossbuild-essential-$TARGETARCH"; \
        rustup target add "$cpu-unknown-linux-gnu"; \
        export TARGET_CC="$cpu-linux-gnu-gcc"; \
        set -- --target "$cpu-unknown-linux-gnu" --config "target.$cpu-unknown-linux-gnu.linker='$TARGET_CC'"; \
    fi; \
    cargo install --locked --path userspace/neighsteer --profile "$PROFILE" --root /usr/local "$@"; \
    cargo xtask package --image --agent /usr/local/bin/neighsteer; \
    mv target/package/image/root /image

# The agent, the C library, the manual, the licences and an SBOM.
FROM scratch
COPY --from=build /image /
ENV PATH=/usr/bin
ENTRYPOINT ["/usr/bin/neighsteer"]
