# Builds both images and the kubectl plugin. Run from the root of the repository:
#
#   docker build -f operator/deploy/Dockerfile --target sarsen          -t sarsen:0.5.0 .
#   docker build -f operator/deploy/Dockerfile --target sarsen-operator -t sarsen-operator:0.5.0 .
#   docker build -f operator/deploy/Dockerfile --target kubectl-sarsen  --output ~/.local/bin .
#
# The images hold only static binaries, run as an unprivileged user, and work with a read-only root file system.

# `cargo xtask package` replaces this stage with the files that it has already built.
FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo xtask package --files /files

# Not a runnable image: `--output` writes the program to a folder.
FROM scratch AS kubectl-sarsen
COPY --from=build /files/kubectl-sarsen /

FROM scratch AS base
COPY --from=build /files/root/ /
COPY --from=build --chown=65532:65532 /files/empty/ /home/nonroot/
ENV PATH=/usr/local/bin
USER 65532:65532
WORKDIR /home/nonroot

FROM base AS sarsen
COPY --from=build /files/sarsen /usr/local/bin/sarsen
# Makes the user own a new volume on container engines without fsGroup.
COPY --from=build --chown=65532:65532 /files/empty/ /var/lib/sarsen/
EXPOSE 7420 7421
ENTRYPOINT ["/usr/local/bin/sarsen"]

FROM base AS sarsen-operator
COPY --from=build /files/sarsen-operator /usr/local/bin/sarsen-operator
EXPOSE 8080
ENTRYPOINT ["/usr/local/bin/sarsen-operator"]
