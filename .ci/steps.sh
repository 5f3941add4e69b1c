# The settings and functions of .ci/run and .ci/full.
export CI=true
# Incremental compilation only helps a later build, and CI has none.
export CARGO_INCREMENTAL=0
# The length of healing's short histories. Two steps take minutes, so the default is one.
export NEIGHSTEER_TEST_STEPS=2

results=()
status=0

# Runs a command. Later steps run even if it fails, so that one log shows all faults.
step() {
    local start=$SECONDS result=passed
    "$@" || result=FAILED status=1
    results+=("$result in $((SECONDS - start)) s: $*")
}

finish() {
    wait
    printf '%s\n' "${results[@]}"
    exit "$status"
}
