package main

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

// The kubelet finds plugins in this folder. One socket serves registration and CSI.
const socket = "/var/lib/kubelet/plugins_registry/" + driverName + ".sock"

type node struct {
	csi.UnimplementedNodeServer
	registration.UnimplementedRegistrationServer
	name, volumes string
}

func serveNode(name, volumes string) error {
	// The socket of the previous boot is still on the disk.
	if err := errors.Join(os.MkdirAll(filepath.Dir(socket), 0o750), os.RemoveAll(socket)); err != nil {
		return err
	}
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	server, plugin := grpc.NewServer(), &node{name: name, volumes: volumes}
	csi.RegisterNodeServer(server, plugin)
	registration.RegisterRegistrationServer(server, plugin)
	return server.Serve(listener)
}

func (*node) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: driverName, SupportedVersions: []string{"1.0.0"}}, nil
}

func (*node) NotifyRegistrationStatus(context.Context, *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	return &registration.RegistrationStatusResponse{}, nil
}

func (n *node) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: n.name}, nil
}

func (*node) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	return &csi.NodeGetCapabilitiesResponse{}, nil
}

func (n *node) NodePublishVolume(_ context.Context, request *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	source, target := filepath.Join(n.volumes, request.VolumeId), request.TargetPath
	if err := errors.Join(os.MkdirAll(source, 0o750), os.MkdirAll(target, 0o750), unmount(target)); err != nil {
		return nil, err
	}
	return &csi.NodePublishVolumeResponse{}, syscall.Mount(source, target, "", syscall.MS_BIND, "")
}

func (*node) NodeUnpublishVolume(_ context.Context, request *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	// The kubelet removes the empty folder.
	return &csi.NodeUnpublishVolumeResponse{}, unmount(request.TargetPath)
}

// unmount succeeds if nothing is mounted at target.
func unmount(target string) error {
	if err := syscall.Unmount(target, 0); err != syscall.EINVAL && err != syscall.ENOENT {
		return err
	}
	return nil
}
