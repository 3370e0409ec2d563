// Command csi is a CSI driver for tests. A volume is a folder that all nodes share, and it can be
// attached to one node at a time.
//
//	csi node NAME FOLDER    serves the kubelet of the node NAME, with the volumes in FOLDER
//	csi attacher KUBECONFIG attaches and detaches volumes
package main

import (
	"log"
	"os"
)

const driverName = "csi.example.test"

func main() {
	switch args := os.Args[1:]; {
	case len(args) == 3 && args[0] == "node":
		log.Fatal(serveNode(args[1], args[2]))
	case len(args) == 2 && args[0] == "attacher":
		log.Fatal(runAttacher(args[1]))
	default:
		log.Fatal("usage: csi node NAME FOLDER | csi attacher KUBECONFIG")
	}
}
