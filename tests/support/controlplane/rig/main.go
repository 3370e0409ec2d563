// Command controlplane is one multi-call binary of unmodified Kubernetes components.
// It runs the component that it is named after, or the one named by its first argument.
package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	for len(os.Args) > 0 {
		if run, known := applets[filepath.Base(os.Args[0])]; known {
			os.Exit(run())
		}
		os.Args = os.Args[1:]
	}
	names := slices.Sorted(maps.Keys(applets))
	fmt.Fprintf(os.Stderr, "usage: controlplane %s [flags]\n", strings.Join(names, "|"))
	os.Exit(64)
}
