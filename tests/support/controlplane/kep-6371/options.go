package options

import (
	"fmt"

	"k8s.io/apiserver/pkg/util/feature"
	"k8s.io/kubernetes/pkg/features"
)

func (o *NodeLifecycleControllerOptions) validateLivenessSource() []error {
	const gate = features.ExternalNodeLivenessDetection
	switch source := o.NodeLivenessSource; {
	case source != "kubelet" && source != "external":
		return []error{fmt.Errorf("--node-liveness-source is %q, and must be kubelet or external", source)}
	case source == "external" && !feature.DefaultFeatureGate.Enabled(gate):
		return []error{fmt.Errorf("--node-liveness-source=external needs the feature gate %s", gate)}
	}
	return nil
}
