# What developers and CI call; `just` lists it.
default:
    @just --list

# What must pass before a change lands.
ci:
    .ci/run

# The tests that need only Rust.
test:
    cargo test --workspace

# The tests with real parts, a whole cluster included; needs root and Go. `just e2e e2e zone` runs one.
e2e *arguments:
    tests/run {{arguments}}

# Random faults on a real cluster, checked by three rules: `just chaos --seed 7 --minutes 60 --leases off`.
chaos *options:
    tests/run --chaos {{options}}

# The unit tests alone.
fast:
    cargo test --workspace --lib

# Formatting and lints.
lint:
    cargo fmt --all -- --check
    cargo clippy --workspace --all-targets -- -D warnings
    cargo clippy --workspace --test '*' -- -D warnings

# Measure, and leave a report under target/reports/: `just bench swarm --quick`; `just bench --help` lists the suites.
bench *arguments:
    cargo run --release --package swimlet-bench -- {{arguments}}

# The small pieces that a member's work is made of, timed. What no busy machine changes: `just bench micro`.
micro *arguments:
    cargo bench --package swimlet-bench --bench micro -- {{arguments}}

# Pictures of the measurements that the documents show.
plots:
    cargo run --package swimlet-bench -- plot bench/results --into docs/benchmarks

# Failed requests after a power loss: Kubernetes' defaults, Kubernetes tuned, swimlet. JSON under target/reports/.
e2e-report:
    tests/run --prepare
    cargo test --workspace --bench e2e_report

# From a crash to a StatefulSet's pod on another node, and 20 nodes that are cut off; ten minutes.
fencing-report:
    tests/run --prepare
    cargo test --workspace --bench fencing_report

# API server writes with default Leases, with slow Leases and by swimlet; ten minutes.
api-report:
    tests/run --prepare
    cargo test --workspace --bench api_report

# What 5,000 idle nodes cost the API server and etcd with Leases off, from per-request costs; five minutes.
proof-report:
    tests/run --prepare
    cargo test --workspace --bench proof_report

# What the status page costs a browser, how soon it shows a verdict, and pictures of it; three minutes.
# What is measured is the browser, so the tests' build will do.
page-report:
    cargo test --workspace --bench page_report
    cp target/reports/page-overview.png docs/status-page.png

# Nodes that nobody writes: the one alert that takes longer than a test may, fired and resolved; half an hour.
long-night:
    cargo test --workspace --bench long_night

# A real cluster with swimlet, to try it by hand; needs root and Go. `just playground observe` changes no Node.
playground mode="enforce":
    tests/run --playground {{mode}}

# The time and memory of `swimlet impact` with 150,000 pods on a real API server; needs GNU time.
impact-report:
    cargo build --release
    IMPACT_REPORT_PROGRAM="$PWD/target/release/swimlet" cargo test --workspace --bench impact_report

# 1,667 of 5,000 Nodes fall at once on a real API server; JSON under target/reports/.
mass-report:
    cargo bench --workspace --bench mass_report

# The connection cleaner's CPU time and memory on a busy node; needs root, two minutes.
cleaner-report:
    tests/run --prepare
    cargo test --workspace --bench cleaner_report

# What enrolments and a flood of handshakes cost; JSON under target/reports/.
hostile-report:
    cargo bench --workspace --bench hostile_report

# Fuzz what decodes strangers' bytes, so many seconds each; a line each under target/reports/.
fuzz seconds="60" *targets:
    tests/fuzz/run {{seconds}} {{targets}}

# Upgrade from a commit to the working tree: by Helm on a real cluster, then fifty members on loopback.
upgrade $SWIMLET_FORMER_COMMIT:
    tests/run helm_upgrade
    SWIMLET_FORMER="$("${CARGO_TARGET_DIR:-target}/debug/examples/cluster" former)" tests/run upgrade

# One node dies in front of you; `just demo --scenario partition` rehearses an incident.
demo *flags:
    cargo run --release -- demo {{flags}}

# The documents as a site, under target/book.
book:
    .ci/site

# Everything in the documents that is made of the code.
pages:
    cargo run -p swimlet-monitoring
    RENEW=1 cargo test -p swimlet -p swimlet-api --lib the_reference_page

# An amd64 image under that name, by docker; `just image NAME podman` by podman.
image name engine="docker":
    .ci/musl amd64 build --no-default-features
    {{engine}} build --tag {{name}} .
