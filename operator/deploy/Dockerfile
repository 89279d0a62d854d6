# Both images and the plugin of kubectl, from the root of the repository:
#
#   docker build -f operator/deploy/Dockerfile --target sarsen          -t sarsen:0.1.0 .
#   docker build -f operator/deploy/Dockerfile --target sarsen-operator -t sarsen-operator:0.1.0 .
#   docker build -f operator/deploy/Dockerfile --target kubectl-sarsen  --output ~/.local/bin .
#
# Static programs and nothing else: no shell, no package manager; a user without a name or rights, and a root that may be read-only.

# Debian and not Alpine, since a build script runs a program that needs glibc.
FROM rust:1.95-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends musl-tools make && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
# Built on the kind of machine that it is for.
RUN target="$(uname -m)-unknown-linux-musl" \
 && rustup target add "$target" \
 && cargo build --release --locked --target "$target" --package sarsen --package operator \
 && mkdir /programs /empty \
 && cp "target/$target/release/sarsen" "target/$target/release/sarsen-operator" "target/$target/release/kubectl-sarsen" /programs/

# No image to run: `--output` writes the program to a folder.
FROM scratch AS kubectl-sarsen
COPY --from=build /programs/kubectl-sarsen /

FROM gcr.io/distroless/static-debian12:nonroot AS base
USER 65532:65532

FROM base AS sarsen
COPY --from=build /programs/sarsen /usr/local/bin/sarsen
# So that a volume that is new to an engine without fsGroup belongs to the user.
COPY --from=build --chown=65532:65532 /empty /var/lib/sarsen
EXPOSE 7420 7421
ENTRYPOINT ["/usr/local/bin/sarsen"]

FROM base AS sarsen-operator
COPY --from=build /programs/sarsen-operator /usr/local/bin/sarsen-operator
EXPOSE 8080
ENTRYPOINT ["/usr/local/bin/sarsen-operator"]
