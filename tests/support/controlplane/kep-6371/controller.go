package nodelifecycle

import (
	"sync"

	v1 "k8s.io/api/core/v1"
	"k8s.io/component-base/metrics"
	"k8s.io/component-base/metrics/legacyregistry"
)

var livenessSource = metrics.NewGaugeVec(&metrics.GaugeOpts{
	Name: "node_collector_liveness_source",
	Help: "1 for the configured source of node liveness.",
}, []string{"source"})

func init() { legacyregistry.MustRegister(livenessSource) }

// liveness is embedded in Controller.
type liveness struct {
	external bool
	// By node name, the *v1.NodeCondition of the last pass. It is kept outside nodeHealthData,
	// which every status report replaces.
	lastReady sync.Map
}

// SetLivenessSource takes the value of --node-liveness-source. It must be called before Run.
func (nc *Controller) SetLivenessSource(source string) {
	nc.external = source == "external"
	livenessSource.WithLabelValues(source).Set(1)
}

// observeReady records a pass over a node, and returns what monitorNodeHealth is to compare with ready.
//
// That function records the Event and marks the pods when the two show a change from True. It must
// do so for every change to Unknown and for none to False, so only the former is shown to it.
func (nc *Controller) observeReady(node string, ready *v1.NodeCondition) v1.NodeCondition {
	last := nc.lastReadyOf(node)
	nc.lastReady.Store(node, ready.DeepCopy())
	compared := *ready
	switch {
	case last == nil && ready.Status != v1.ConditionTrue:
		nc.nodesToRetry.Store(node, struct{}{})
	case last != nil && last.Status != v1.ConditionUnknown && ready.Status == v1.ConditionUnknown:
		compared.Status = v1.ConditionTrue
	}
	return compared
}

// lastReadyOf returns nil before the first pass that saw a Ready condition of the node.
func (nc *Controller) lastReadyOf(node string) *v1.NodeCondition {
	stored, _ := nc.lastReady.Load(node)
	ready, _ := stored.(*v1.NodeCondition)
	return ready
}
