// Uses client-go as controllers do, in the namespace "shop". It prints the first failure and exits with 1.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	apply "k8s.io/client-go/applyconfigurations/core/v1"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/dynamic"
	coordination "k8s.io/client-go/kubernetes/typed/coordination/v1"
	core "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/restmapper"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

const namespace = "shop"

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	config := must(clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG")))
	config.ContentType = runtime.ContentTypeProtobuf
	config.AcceptContentTypes = runtime.ContentTypeProtobuf
	config.QPS = -1
	for _, step := range []func(context.Context, *rest.Config){
		typedClient, informer, serverSideApply, leaderElection, dynamicClient,
	} {
		step(ctx, config)
	}
}

func typedClient(ctx context.Context, config *rest.Config) {
	config, sent := recorded(config)
	maps := core.NewForConfigOrDie(config).ConfigMaps(namespace)
	created := must(maps.Create(ctx, configMap("go-typed"), metav1.CreateOptions{}))
	expect(created.UID != "" && string(created.BinaryData["b"]) == "\x00\xff", "created %v", created)

	created.Data = map[string]string{"a": "2"}
	must(maps.Update(ctx, created, metav1.UpdateOptions{}))
	_, err := maps.Update(ctx, created, metav1.UpdateOptions{})
	expect(errors.IsConflict(err), "stale update: %v", err)
	_, err = maps.Create(ctx, configMap("No"), metav1.CreateOptions{})
	expect(errors.IsInvalid(err) && errors.HasStatusCause(err, metav1.CauseTypeFieldValueInvalid), "bad name: %v", err)

	listed := must(maps.List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=go-typed", Limit: 10}))
	expect(len(listed.Items) == 1 && listed.Items[0].Data["a"] == "2", "listed %v", listed)
	err = maps.Delete(ctx, "go-typed", *metav1.NewPreconditionDeleteOptions(string(created.UID)))
	expect(err == nil, "delete: %v", err)
	for _, request := range sent() {
		expect(strings.Contains(request, runtime.ContentTypeProtobuf), "answer is not protobuf: %s", request)
	}
}

// The test turns on the client's feature WatchListClient, so one watch must deliver the first state too.
func informer(ctx context.Context, config *rest.Config) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	maps := core.NewForConfigOrDie(config).ConfigMaps(namespace)
	watched := must(maps.Create(ctx, configMap("go-watched"), metav1.CreateOptions{}))

	config, sent := recorded(config)
	client := core.NewForConfigOrDie(config).RESTClient()
	source := cache.NewListWatchFromClient(client, "configmaps", namespace, fields.OneTermEqualSelector("metadata.name", "go-watched"))
	informer := cache.NewSharedInformer(source, &corev1.ConfigMap{}, 0)
	events := make(chan string, 8)
	must(informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(any) { events <- "added" },
		UpdateFunc: func(_, object any) { events <- "changed to " + object.(*corev1.ConfigMap).Data["a"] },
		DeleteFunc: func(any) { events <- "deleted" },
	}))
	go informer.Run(ctx.Done())
	await(ctx, events, "added")
	watched.Data = map[string]string{"a": "2"}
	must(maps.Update(ctx, watched, metav1.UpdateOptions{}))
	await(ctx, events, "changed to 2")
	err := maps.Delete(ctx, "go-watched", metav1.DeleteOptions{})
	expect(err == nil, "delete: %v", err)
	await(ctx, events, "deleted")
	expect(strings.Contains(sent()[0], "sendInitialEvents=true"), "no WatchList: %v", sent())
	for _, request := range sent() {
		expect(strings.Contains(request, "watch=true"), "the informer fell back to a list: %s", request)
	}
}

func serverSideApply(ctx context.Context, config *rest.Config) {
	maps := core.NewForConfigOrDie(config).ConfigMaps(namespace)
	with := func(data map[string]string) *apply.ConfigMapApplyConfiguration {
		return apply.ConfigMap("go-applied", namespace).WithData(data)
	}
	must(maps.Apply(ctx, with(map[string]string{"a": "1", "b": "1"}), metav1.ApplyOptions{FieldManager: "first"}))
	other := with(map[string]string{"a": "2"})
	_, err := maps.Apply(ctx, other, metav1.ApplyOptions{FieldManager: "second"})
	expect(errors.HasStatusCause(err, metav1.CauseTypeFieldManagerConflict), "conflict: %v", err)
	forced := must(maps.Apply(ctx, other, metav1.ApplyOptions{FieldManager: "second", Force: true}))
	// The client reads managedFields with upstream's own library.
	owned := must(apply.ExtractConfigMap(forced, "first"))
	expect(fmt.Sprint(owned.Data) == "map[b:1]", "the first manager owns %v", owned.Data)
}

// The lease outlasts the program, so the second candidate leads only if the first one released it.
func leaderElection(ctx context.Context, config *rest.Config) {
	leaders := make(chan string, 2)
	run := func(name string) context.CancelFunc {
		ctx, resign := context.WithCancel(ctx)
		go leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock: patientLock{&resourcelock.LeaseLock{
				LeaseMeta:  metav1.ObjectMeta{Namespace: namespace, Name: "go-leader"},
				Client:     coordination.NewForConfigOrDie(config),
				LockConfig: resourcelock.ResourceLockConfig{Identity: name},
			}},
			LeaseDuration:   time.Hour,
			RenewDeadline:   time.Minute,
			RetryPeriod:     100 * time.Millisecond,
			ReleaseOnCancel: true,
			Callbacks: leaderelection.LeaderCallbacks{
				OnStartedLeading: func(context.Context) { leaders <- name },
				OnStoppedLeading: func() {},
			},
		})
		return resign
	}
	resign := run("first")
	await(ctx, leaders, "first")
	defer run("second")()
	resign()
	await(ctx, leaders, "second")
}

// Finishes a renewal that has begun. An abandoned one could still be stored, and make the release a conflict.
type patientLock struct{ resourcelock.Interface }

func (lock patientLock) Update(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	return lock.Interface.Update(context.WithoutCancel(ctx), record)
}

func dynamicClient(ctx context.Context, config *rest.Config) {
	groups := must(restmapper.GetAPIGroupResources(discovery.NewDiscoveryClientForConfigOrDie(config)))
	kind := schema.GroupKind{Group: "example.com", Kind: "Widget"}
	mapping := must(restmapper.NewDiscoveryRESTMapper(groups).RESTMapping(kind))
	widgets := dynamic.NewForConfigOrDie(config).Resource(mapping.Resource).Namespace(namespace)
	first := must(widgets.Get(ctx, "first", metav1.GetOptions{}))
	color, _, _ := unstructured.NestedString(first.Object, "spec", "color")
	expect(color == "red", "widget %v", first)
}

func configMap(name string) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}, BinaryData: map[string][]byte{"b": {0, 255}}}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (send roundTripper) RoundTrip(request *http.Request) (*http.Response, error) {
	return send(request)
}

// Returns a configuration, and a function that lists its requests with the media types of their answers.
func recorded(config *rest.Config) (*rest.Config, func() []string) {
	var lock sync.Mutex
	var requests []string
	config = rest.CopyConfig(config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(request *http.Request) (*http.Response, error) {
			response, err := next.RoundTrip(request)
			if err == nil {
				lock.Lock()
				defer lock.Unlock()
				requests = append(requests, fmt.Sprintln(request.Method, request.URL, response.Header.Get("Content-Type")))
			}
			return response, err
		})
	})
	return config, func() []string {
		lock.Lock()
		defer lock.Unlock()
		return requests
	}
}

func await(ctx context.Context, events <-chan string, expected string) {
	select {
	case event := <-events:
		expect(event == expected, "expected %q, got %q", expected, event)
	case <-ctx.Done():
		log.Fatalf("timed out waiting for %q", expected)
	}
}

func expect(holds bool, format string, arguments ...any) {
	if !holds {
		log.Fatalf(format, arguments...)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}
