#!/bin/sh
# Runs the compiler, and leaves test programs unoptimised.
#
# Cargo compiles the tests of a crate like its library. Optimising them takes five times as long, which only `sim`
# earns back. The tests of `query` measure the stack frames of optimised code.
case " $* " in
*" --crate-name sim "* | *" --crate-name query "*) ;;
*" opt-level=1 "*" --test "*) set -- "$@" -C opt-level=0 ;;
esac
exec "$@"
