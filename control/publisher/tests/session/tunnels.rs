//! Streams between the publisher and an agent, on the connection that also carries the session.

use std::time::Duration;

use fairlead_api::{Generation, NodeName};
use fairlead_proto_node::{
    Heartbeat, OpenTunnel, TunnelEnd, TunnelFrame, agent_message::Message as ToControl,
    control_message::Message as ToAgent, node_client::NodeClient,
};
use fairlead_publisher::OpenError;
use fairlead_stream::{
    CHUNK_BYTES_MAX, Error, Receiver, Sender, Stream,
    tunnel::{self, WINDOW_CHUNKS},
};
use serde_json::json;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::fixture::{Agent, Control, DEADLINE, within};

const WINDOW: usize = WINDOW_CHUNKS as usize;
/// A send that waits this long counts as blocked. A slow machine can only make it block sooner.
const BLOCKED: Duration = Duration::from_millis(200);
static FULL_CHUNK: [u8; CHUNK_BYTES_MAX] = [7; CHUNK_BYTES_MAX];

/// A control plane with one connected agent.
struct Link {
    control: Control,
    agent: Agent,
}

/// The agent's side of a call, for tests that write the frames themselves.
type Call = (mpsc::Sender<TunnelFrame>, Streaming<TunnelFrame>);

impl Link {
    async fn start() -> Self {
        let control = Control::start().await;
        let mut agent = control.agent("n1").await;
        agent.snapshot().await;
        Self { control, agent }
    }

    async fn open_with<T>(
        &mut self,
        respond: impl AsyncFnOnce(&Agent, OpenTunnel) -> T,
    ) -> (Stream, T) {
        self.agent.say(ToControl::Heartbeat(Heartbeat {})).await;
        let node = NodeName::new("n1");
        let asked = self.control.publisher.open(&node, "test", json!({}));
        let answered = async {
            loop {
                if let ToAgent::OpenTunnel(open) = self.agent.next().await {
                    return respond(&self.agent, open).await;
                }
            }
        };
        let (asked, answered) = within("a tunnel", async { tokio::join!(asked, answered) }).await;
        (asked.unwrap(), answered)
    }

    /// Returns the control plane's end and the agent's end.
    async fn open(&mut self) -> (Stream, Stream) {
        self.open_with(async |agent, open| tunnel::connect(agent.channel.clone(), &open))
            .await
    }

    /// Returns two streams, the second with its ends swapped.
    async fn each_way(&mut self) -> [(Stream, Stream); 2] {
        let (control, agent) = self.open().await;
        [self.open().await, (agent, control)]
    }

    async fn open_call(&mut self) -> (Stream, Call) {
        self.open_with(async |agent, open| {
            let (frames, sent) = mpsc::channel(1);
            let first = TunnelFrame {
                tunnel_id: open.tunnel_id,
                window: WINDOW_CHUNKS,
                ..Default::default()
            };
            frames.send(first).await.unwrap();
            let mut client = NodeClient::new(agent.channel.clone());
            let response = client.tunnel(ReceiverStream::new(sent)).await.unwrap();
            (frames, response.into_inner())
        })
        .await
    }

    /// Checks that a new stream and the session carry data in both directions.
    async fn assert_responsive(&mut self) {
        for (near, mut far) in self.each_way().await {
            transfer(near.sender, &mut far.receiver).await;
        }
        self.control.pod("one", "n1").await;
        let mut held = 0;
        self.agent
            .delta(&mut held, |delta| !delta.pods.is_empty())
            .await;
        let applied = self.control.publisher.applied(Generation(held), DEADLINE);
        applied.await.unwrap();
    }
}

async fn read_to_end(receiver: &mut Receiver) -> (Vec<u8>, Result<(), Error>) {
    let mut data = Vec::new();
    loop {
        match within("a chunk", receiver.recv()).await {
            Ok(Some(chunk)) => data.extend_from_slice(&chunk.data),
            end => return (data, end.map(drop)),
        }
    }
}

/// Sends several windows of data, more than one gRPC message may hold, and finishes.
async fn transfer(sender: Sender, receiver: &mut Receiver) {
    let data = (0..=250).collect::<Vec<u8>>().repeat(20_000);
    let sending = async {
        sender.send(data.clone()).await.unwrap();
        sender.finish();
    };
    let ((), (received, end)) = tokio::join!(sending, read_to_end(receiver));
    assert_eq!(end, Ok(()));
    assert!(received == data, "the data changed");
}

/// Sends until the stream blocks, which must be soon after one window. Returns the bytes sent.
async fn fill(sender: &Sender) -> usize {
    for count in 0..WINDOW * 3 / 2 {
        let wait = if count < WINDOW { DEADLINE } else { BLOCKED };
        match timeout(wait, sender.send(&FULL_CHUNK[..])).await {
            Ok(sent) => sent.unwrap(),
            Err(_blocked) => return count * CHUNK_BYTES_MAX,
        }
    }
    panic!("the stream buffers much more than its window");
}

#[tokio::test]
async fn data_flows_both_ways_at_once() {
    let mut link = Link::start().await;
    let (mut control, mut agent) = link.open().await;
    tokio::join!(
        transfer(control.sender, &mut agent.receiver),
        transfer(agent.sender, &mut control.receiver),
    );
}

#[tokio::test]
async fn half_close_leaves_the_other_direction_open() {
    let mut link = Link::start().await;
    for (mut near, mut far) in link.each_way().await {
        near.sender.finish();
        assert_eq!(read_to_end(&mut far.receiver).await, (vec![], Ok(())));
        transfer(far.sender, &mut near.receiver).await;
    }
}

#[tokio::test]
async fn channels_and_a_failure_arrive_in_order() {
    let mut link = Link::start().await;
    let chunks = [(1, "out"), (2, "err"), (1, "out again")];
    for (near, mut far) in link.each_way().await {
        for (channel, text) in chunks {
            near.sender.send_on(channel, text).await.unwrap();
        }
        near.sender.fail("no more");
        for (channel, text) in chunks {
            let chunk = within("a chunk", far.receiver.recv())
                .await
                .unwrap()
                .unwrap();
            assert_eq!((chunk.channel, chunk.data), (channel, text.into()));
        }
        let failed = Err(Error::Failed("no more".to_owned()));
        assert_eq!(read_to_end(&mut far.receiver).await, (vec![], failed));
    }
}

#[tokio::test]
async fn stalled_direction_blocks_only_its_sender_and_resumes() {
    let mut link = Link::start().await;
    for (mut near, mut far) in link.each_way().await {
        let sent = fill(&near.sender).await;
        transfer(far.sender, &mut near.receiver).await;
        near.sender.finish();
        drop(near.receiver);
        let (data, end) = read_to_end(&mut far.receiver).await;
        assert_eq!((data.len(), end), (sent, Ok(())));
    }
}

#[tokio::test]
async fn stalled_streams_block_neither_session_nor_others() {
    let mut link = Link::start().await;
    let mut stalled = Vec::new();
    // Together they exceed the agent's HTTP/2 connection window of 5 MiB.
    for _ in 0..8 {
        let (control, agent) = link.open().await;
        tokio::join!(fill(&control.sender), fill(&agent.sender));
        stalled.push((control, agent));
    }
    link.assert_responsive().await;
}

#[tokio::test]
async fn dropped_end_cancels_an_idle_stream() {
    let mut link = Link::start().await;
    for (near, mut far) in link.each_way().await {
        drop(near);
        within("the cancellation", far.sender.closed()).await;
        assert_eq!(far.sender.send("late").await, Err(Error::Cancelled));
        assert_eq!(
            read_to_end(&mut far.receiver).await.1,
            Err(Error::Cancelled)
        );
    }
}

#[tokio::test]
async fn cancellation_overtakes_unread_data() {
    let mut link = Link::start().await;
    for (near, far) in link.each_way().await {
        tokio::join!(fill(&near.sender), fill(&far.sender));
        drop(near);
        within("the cancellation", far.sender.closed()).await;
    }
}

#[tokio::test]
async fn call_that_ends_early_is_an_error() {
    let mut link = Link::start().await;
    let (mut control, call) = link.open_call().await;
    drop(call);
    let error = read_to_end(&mut control.receiver).await.1.unwrap_err();
    assert!(error.to_string().contains("connection broke"), "{error}");
    within("the end of the input", control.sender.closed()).await;
}

#[tokio::test]
async fn refused_tunnel_ends_the_agents_stream() {
    let link = Link::start().await;
    let mut agent = tunnel::connect(link.agent.channel.clone(), &OpenTunnel::default());
    let error = read_to_end(&mut agent.receiver).await.1.unwrap_err();
    assert_eq!(error.to_string(), "nobody asked for this tunnel");
    within("the end of the output", agent.sender.closed()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_sends_data_and_the_reason_of_a_failure() {
    let control = Control::start().await;
    let mut agent = control.agent("n1").await;
    agent.snapshot().await;
    let node = NodeName::new("n1");
    let asked = control.publisher.open(&node, "logs", json!({"pod": "one"}));
    let respond = async {
        let OpenTunnel {
            tunnel_id,
            kind,
            request_json,
            ..
        } = loop {
            if let ToAgent::OpenTunnel(open) = agent.next().await {
                break open;
            }
        };
        assert_eq!(
            (kind.as_str(), &request_json[..]),
            ("logs", &br#"{"pod":"one"}"#[..])
        );
        let frames = [
            TunnelFrame {
                tunnel_id,
                data: "one ".into(),
                ..Default::default()
            },
            TunnelFrame {
                data: "two".into(),
                ..Default::default()
            },
            TunnelFrame {
                end: TunnelEnd::Failed.into(),
                error: "no more".to_owned(),
                ..Default::default()
            },
        ];
        NodeClient::new(agent.channel.clone())
            .tunnel(tokio_stream::iter(frames))
            .await
            .unwrap()
            .into_inner()
    };
    let (frames, _responses) = tokio::join!(asked, respond);
    let (data, end) = read_to_end(&mut frames.unwrap().receiver).await;
    assert_eq!(data, b"one two");
    assert_eq!(end, Err(Error::Failed("no more".to_owned())));

    let unknown = control
        .publisher
        .open(&NodeName::new("n9"), "logs", json!({}))
        .await;
    assert_eq!(
        unknown.unwrap_err(),
        OpenError::NotConnected("n9".to_owned())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn node_whose_session_ends_while_it_is_asked_is_not_connected() {
    let control = Control::start().await;
    let mut agent = control.agent("n1").await;
    agent.snapshot().await;
    let node = NodeName::new("n1");
    let asked = control.publisher.open(&node, "logs", json!({}));
    let leave = async {
        while !matches!(agent.next().await, ToAgent::OpenTunnel(_)) {}
        drop(agent);
    };
    let (frames, ()) = within("an answer", async { tokio::join!(asked, leave) }).await;
    assert_eq!(
        frames.unwrap_err(),
        OpenError::NotConnected("n1".to_owned())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_dies_without_a_word_is_silent_and_not_waited_for() {
    let control = Control::start().await;
    let mut agent = control.agent("n1").await;
    agent.snapshot().await;
    // The connection stays open but silent, as on a machine without power.
    let frames = control
        .publisher
        .open(&NodeName::new("n1"), "query", json!({}))
        .await;
    assert_eq!(frames.unwrap_err(), OpenError::Silent("n1".to_owned()));
}
