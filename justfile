# List the recipes.
default:
    @just --list

# Run the checks that must pass before a change is merged.
ci:
    .ci/run

# The tests that need only Rust.
test:
    cargo test --workspace

# Integration and end-to-end tests, including a real cluster; needs root and Go. `just e2e e2e zone` runs one.
e2e *arguments:
    tests/run {{arguments}}

# Random faults on a real cluster, checked by three rules: `just chaos --seed 7 --minutes 60 --leases off`.
chaos *options:
    tests/run --chaos {{options}}

# The unit tests and the tests of the judge.
fast:
    cargo test --workspace --lib --test judge

# List the conditions of the rules and the pod controller whose removal no fast test notices; `just mutants --help` says more.
mutants *options:
    tests/mutants/run {{options}}

# Formatting and lints.
lint:
    cargo fmt --all -- --check
    cargo clippy --workspace --features criterion --all-targets -- -D warnings
    cargo clippy --workspace --features criterion --test '*' -- -D warnings

# Run a benchmark and write its report to target/reports/: `just bench sim --quick`; `just bench --help` lists the suites.
bench *arguments:
    cargo run --release --package swimlet-bench -- {{arguments}}

# Time the microbenchmarks. For instruction counts, run `just bench micro`.
micro *arguments:
    cargo bench --package swimlet-bench --features criterion --bench micro -- {{arguments}}

# Redraw the manual's benchmark charts.
plots:
    cargo run --package swimlet-bench -- plot bench/results --into docs/benchmarks

# Run api, cleaner, connections, e2e or fencing of docs/benchmarks.md into target/reports/; page retakes docs/status-page.png.
report name:
    {{ if name == "page" { "" } else { "tests/run --prepare" } }}
    cargo test --workspace --bench {{name}}_report

# Fire and resolve SwimletNodesUnreported, which is too slow for the test suite; half an hour.
long-night:
    cargo test --workspace --bench long_night

# A real cluster with swimlet, to try it by hand; needs root and Go. `just playground observe` changes no Node.
playground mode="enforce":
    tests/run --playground {{mode}}

# Fuzz each decoder of untrusted input for the given time; results under target/reports/.
fuzz seconds="60" *targets:
    tests/fuzz/run {{seconds}} {{targets}}

# Upgrade from the last release or a commit to the working tree: by Helm on a real cluster, then fifty members on loopback.
upgrade commit="":
    tests/run --upgrade {{commit}}

# Crash a simulated node and watch its detection; `just demo --scenario partition` rehearses an incident.
demo *flags:
    cargo demo {{flags}}

# Build the manual as a site in target/book.
book:
    .ci/site

# Regenerate the monitoring files, the reference pages, the CRDs and the list of public names.
pages:
    cargo run -p swimlet-monitoring
    RENEW=1 cargo test --workspace --lib the_reference_page
    RENEW=1 cargo test --workspace --test policy crds::
    RENEW=1 cargo test --workspace --test program public_names::

# Build an amd64 image with Docker, or with `just image NAME podman`.
image name engine="docker":
    .ci/musl amd64 build --no-default-features
    {{engine}} build --tag {{name}} .
