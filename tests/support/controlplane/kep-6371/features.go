package features

import (
	"k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/apiserver/pkg/util/feature"
	"k8s.io/component-base/featuregate"
)

// ExternalNodeLivenessDetection permits --node-liveness-source=external and enableNodeLease: false.
const ExternalNodeLivenessDetection featuregate.Feature = "ExternalNodeLivenessDetection"

func init() {
	alpha := featuregate.VersionedSpecs{{Version: version.MustParse("1.34"), PreRelease: featuregate.Alpha}}
	gates := map[featuregate.Feature]featuregate.VersionedSpecs{ExternalNodeLivenessDetection: alpha}
	runtime.Must(feature.DefaultMutableFeatureGate.AddVersioned(gates))
}
