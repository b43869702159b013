//! The process itself: its memory, its log, its temporary files and its service manager.

pub mod allocator;
pub mod logs;
pub mod service_manager;
pub mod temporary;
