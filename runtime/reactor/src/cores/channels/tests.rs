//! Tests back-pressure, wake-ups and message order between three cores, on one thread.

use super::*;

fn three_cores(high: usize, low: usize) -> Vec<CoreChannels> {
    let (handles, inboxes) = CoreHandles::new(3).unwrap();
    let open = |(core, inbox): (u16, Inbox)| {
        CoreChannels::new(CoreId(core), handles.clone(), inbox.deliveries, (high, low))
    };
    (0..).zip(inboxes).map(open).collect()
}

#[test]
fn a_long_queue_stops_all_cores_until_it_is_back_at_the_low_water_mark() {
    let mut cores = three_cores(200, 100);
    for expected in [false, false, true] {
        cores[0].send_parcel(CoreId(1), Parcel::new((), 100), false);
        cores[0].flush(true);
        assert_eq!(cores[2].is_full(), expected);
    }
    for expected in [true, false, false] {
        let delivery = cores[1].receive().unwrap();
        cores[1].received(&delivery);
        assert_eq!(cores[2].is_full(), expected);
        assert_eq!(cores[2].cores.long_queues.load(Ordering::Relaxed), usize::from(expected));
    }
}

#[test]
fn lazy_parcels_cause_no_wake_up_while_the_queue_is_short() {
    let wakes = |parcels: &[(usize, bool)], is_causal| {
        let mut cores = three_cores(4 << 20, 1 << 20);
        cores[1].own_state().wakeup.sleep();
        for &(bytes, is_lazy) in parcels {
            cores[0].send_parcel(CoreId(1), Parcel::new((), bytes), is_lazy);
        }
        cores[0].flush(is_causal);
        assert_eq!(cores[1].waiting(), 1);
        cores[0].wakes
    };
    assert_eq!(wakes(&[(LAZY_BYTES_MAX - 1, true)], true), 0);
    assert_eq!(wakes(&[(LAZY_BYTES_MAX, true)], true), 1);
    assert_eq!(wakes(&[(1, false), (1, true)], true), 1);
    assert_eq!(wakes(&[(1, true)], false), 1);
}

#[test]
fn forwarded_call_keeps_its_order_and_publishes_nothing_before_the_flush() {
    let mut cores = three_cores(4 << 20, 1 << 20);
    let conn = machine::ConnId::from_bits(1);
    cores[0].send(CoreId(1), &(), None);
    cores[0].send_parcel(CoreId(1), Parcel::new((), 1), false);
    cores[0].forward(CoreId(1), ForwardedCall { conn, timer: TimerId(0), bytes: 1, call: Box::new(()) });
    assert!(cores[1].is_empty());
    cores[0].flush(true);
    assert!(matches!(cores[1].receive().unwrap().moved[..], [(1, Moved::Parcel(_)), (1, Moved::Call(_))]));
}
