// Deploy logs in with WEFT_KEY, deploys the request on its standard input, and waits for the verdict.
// Then it lists the running tasks, or with -watch follows them.
//
//	weft compose config --request | deploy [-watch]
package main

//go:generate sh -c "protoc -I ../../proto --go_out=. --go-grpc_out=. ../../proto/weft/v1/*.proto"

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	weft "deploy/weft/v1"
)

// attempts is the number of calls, a second apart, that outlasts an election.
const attempts = 15

func main() {
	log.SetFlags(0)
	follow := flag.Bool("watch", false, "keep printing the changes of tasks")
	flag.Parse()
	if err := run(context.Background(), *follow); err != nil {
		log.Fatal("error: ", err)
	}
}

func run(ctx context.Context, follow bool) error {
	text, err := io.ReadAll(os.Stdin)
	if err != nil {
		return err
	}
	request := &weft.DeployStackRequest{}
	if err := protojson.Unmarshal(text, request); err != nil {
		return fmt.Errorf("the input is not a request: %w", err)
	}
	conn, err := logIn(ctx, strings.TrimSpace(os.Getenv("WEFT_KEY")))
	if err != nil {
		return err
	}
	defer conn.Close()

	stacks := weft.NewStackServiceClient(conn)
	deployed, err := deploy(ctx, stacks, request)
	if err != nil {
		return err
	}
	verdict, err := retry(func() (*weft.WaitDeploymentResponse, error) { return wait(ctx, stacks, deployed.Wait) })
	if err != nil {
		return err
	}
	warn(verdict.Warnings)
	for _, failure := range verdict.Failures {
		log.Printf("%s: %s\nhint: %s", failure.Subject, failure.Reason, failure.Hint)
	}
	if verdict.Verdict == weft.DeploymentVerdict_DEPLOYMENT_VERDICT_FAILED {
		return errors.New("the deployment has failed")
	}
	fmt.Println(verdict.Verdict)
	return watch(ctx, weft.NewWatchServiceClient(conn), follow)
}

func deploy(ctx context.Context, stacks weft.StackServiceClient, request *weft.DeployStackRequest) (*weft.DeployStackResponse, error) {
	// With one ID for all attempts, the managers deploy only once.
	request.RequestId = requestID()
	var header metadata.MD
	deployed, err := retry(func() (*weft.DeployStackResponse, error) {
		return stacks.Deploy(ctx, request, grpc.Header(&header))
	})
	if err != nil {
		return nil, err
	}
	var notices []string
	for _, value := range header.Get("weft-access-bin") {
		access := &weft.AccessChange{}
		if err := proto.Unmarshal([]byte(value), access); err != nil {
			return nil, err
		}
		notices = append(notices, access.Notices...)
	}
	for _, change := range deployed.Changes {
		notices = append(notices, change.Notices...)
		for _, undone := range change.Undone {
			log.Printf("warning: %s %s: the file undoes a change that was made by hand: %s", change.Kind, change.Name, undone.Path)
		}
		if change.Action == weft.StackAction_STACK_ACTION_IN_USE {
			log.Printf("warning: %s %s is still in use, and is not removed yet", change.Kind, change.Name)
		}
	}
	warn(notices)
	return deployed, nil
}

func wait(ctx context.Context, stacks weft.StackServiceClient, request *weft.WaitDeploymentRequest) (*weft.WaitDeploymentResponse, error) {
	stream, err := stacks.Wait(ctx, request)
	if err != nil {
		return nil, err
	}
	for {
		answer, err := stream.Recv()
		if err != nil || answer.Verdict != weft.DeploymentVerdict_DEPLOYMENT_VERDICT_WAITING {
			return answer, err
		}
		log.Print(strings.Join(answer.Progress, ", "))
	}
}

// watch prints the tasks that the user may see. A bookmark ends their first list.
func watch(ctx context.Context, watches weft.WatchServiceClient, follow bool) error {
	request := &weft.WatchRequest{Objects: []string{"task"}, Bookmarks: true}
	var stream weft.WatchService_WatchClient
	next := func() (event *weft.WatchResponse, err error) {
		if stream == nil {
			stream, err = watches.Watch(ctx, request)
		}
		if err == nil {
			event, err = stream.Recv()
		}
		if err != nil {
			stream = nil
		}
		return event, err
	}
	for {
		event, err := retry(next)
		if err != nil {
			return err
		}
		if event.Kind == weft.WatchKind_WATCH_KIND_BOOKMARK && !follow {
			return nil
		}
		request.FromRevision = event.Revision
		if task := event.GetTask(); task != nil && (follow || task.Status.GetState() == weft.TaskState_TASK_STATE_RUNNING) {
			fmt.Println(task.Name, task.NodeHostname, task.Status.GetState())
		}
	}
}

// retry repeats a call while no manager carries it out.
func retry[T any](call func() (T, error)) (T, error) {
	for attempt := 1; ; attempt++ {
		answer, err := call()
		if status.Code(err) != codes.Unavailable || attempt == attempts {
			return answer, err
		}
		time.Sleep(time.Second)
	}
}

func requestID() string {
	id := make([]byte, 16)
	if _, err := rand.Read(id); err != nil {
		panic(err)
	}
	return hex.EncodeToString(id)
}

// warn prints each text once.
func warn(texts []string) {
	printed := map[string]bool{}
	for _, text := range texts {
		if !printed[text] {
			log.Print("warning: ", text)
		}
		printed[text] = true
	}
}
