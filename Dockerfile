# One file on an empty base. `just image` builds that file first, without the demo.
# `.ci/image` makes the same image without an engine; its settings are in .ci/oci.py.
FROM scratch
ARG TARGET=x86_64-unknown-linux-musl
COPY target/$TARGET/release/swimlet /swimlet
# Nobody's user, as the manifests have it.
USER 65532:65532
ENTRYPOINT ["/swimlet"]
